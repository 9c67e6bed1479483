import { staticPodComponents, versionIn } from "../../machine-config/kubernetes-versions.ts";
import { isOlder, isPatchDowngrade, minorOf, sortVersions } from "../../util/versions.ts";
import type { NodeSpec } from "../model/declared.ts";
import { blocker, type Finding, warning } from "../model/finding.ts";
import { type ConfiguredNode, mayHaveJoined } from "../observe/observe.ts";
import { runbook } from "../stop/catalog.ts";
import { allowForRun } from "../stop/override-remedies.ts";
import type { Remedy } from "../stop/remedy.ts";
import type { PlanInputs } from "./inputs.ts";

/** A running version that is newer than the declared one. */
interface NewerVersion {
  readonly product: "Talos" | "Kubernetes";
  readonly running: string;
  readonly declared: string;
}

/** Lists a node's versions that are newer than the declared ones. */
function listNewerVersions(node: NodeSpec, machine: ConfiguredNode): NewerVersion[] {
  const versions: NewerVersion[] = [
    { product: "Talos", running: machine.talosVersion, declared: node.talosVersion },
  ];
  if (machine.active !== node.machineConfig && mayHaveJoined(machine)) {
    for (const component of [...staticPodComponents, "kubelet"] as const) {
      const running = versionIn(machine.active, component);
      const declared = versionIn(node.machineConfig, component);
      if (running && declared && !versions.some((other) => other.running === running))
        versions.push({ product: "Kubernetes", running, declared });
    }
  }
  return versions.filter(({ running, declared }) => isOlder(declared, running));
}

/** Whether this is a patch downgrade that an entry in `allow` permits. */
export const mayDowngrade = (running: string, declared: string, allow: readonly string[]) =>
  isPatchDowngrade(running, declared) && allow.includes(`downgrade/${running}`);

/**
 * Returns the advice that tells the user how to allow a downgrade from all of these versions.
 *
 * @param kept - The current entries of `PHOEBE_ALLOW`, which the suggested command repeats.
 */
export const allowDowngrade = (versions: readonly string[], kept: readonly string[]) =>
  allowForRun(
    sortVersions(versions).map((version) => `downgrade/${version}`),
    kept,
  );

/** Reports a node's newer versions that this run may not downgrade. */
export function findNewerVersions(
  node: NodeSpec,
  machine: ConfiguredNode,
  {
    allow,
    allowedForRun = [],
    revertible = [],
    outdatedKubernetes,
  }: Partial<PlanInputs> & Pick<PlanInputs, "allow">,
): Finding[] {
  const own = listRevertible(node, machine);
  return listNewerVersions(node, machine)
    .filter(({ running, declared }) => !mayDowngrade(running, declared, allow))
    .map(({ product, running, declared }) => {
      const fact = `it runs ${product} ${running}, which is newer than the declared ${declared}`;
      // The node is ahead of the control plane. Declaring its version would not help, because the
      // node holds back the control plane's upgrade in the meantime.
      const isAhead =
        product === "Kubernetes" &&
        outdatedKubernetes &&
        minorOf(running) > Math.max(minorOf(outdatedKubernetes), minorOf(declared));
      if (isAhead && node.role === "worker") {
        const message = `${fact}, and also newer than the control plane, which has to be upgraded first`;
        return blocker("newer-version", message, { action: "pause", hostnames: [node.hostname] });
      }
      const key = product === "Talos" ? "talosVersion" : "kubernetesVersion";
      const keep: Remedy = { action: "set-version", key, version: running };
      if (isPatchDowngrade(running, declared))
        return blocker(
          "newer-version",
          fact,
          keep,
          ...allowDowngrade([...own, ...revertible], allowedForRun),
        );
      return blocker(
        "newer-version",
        `${fact}. phoebe does not go back a minor version: see ${runbook.goBack}`,
        keep,
      );
    });
}

/** Lists the node's running versions from which a `downgrade/` entry can allow a downgrade. */
export const listRevertible = (node: NodeSpec, machine: ConfiguredNode) =>
  listNewerVersions(node, machine)
    .filter(({ running, declared }) => isPatchDowngrade(running, declared))
    .map(({ running }) => running);

/** Says from which versions an unblocked node is downgraded. */
export const describeDowngrades = (node: NodeSpec, machine: ConfiguredNode) =>
  listNewerVersions(node, machine).map(({ product, running, declared }) =>
    warning(
      `downgrade/${running} allows the downgrade of ${product} from ${running} to ${declared}`,
    ),
  );
