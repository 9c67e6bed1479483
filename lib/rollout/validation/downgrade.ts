/**
 * Decides what happens to a node that runs a newer version than is declared. A reverted upgrade
 * looks the same as a stale checkout or another tool's upgrade, so a downgrade needs
 * the name `downgrade/<running version>`. It stays within a minor version, because
 * another one may have migrated etcd's data or the stored objects.
 */
import { allowSetting } from "../../config/allow.ts";
import { staticPodComponents, versionIn } from "../../machine-config/kubernetes-versions.ts";
import { docLink } from "../../util/paths.ts";
import { isOlder, isPatchDowngrade, minorOf, sortVersions } from "../../util/versions.ts";
import type { NodeSpec } from "../model/declared.ts";
import { type ConfiguredNode, mayHaveJoined } from "../observe/observe.ts";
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

/** Whether this is a patch downgrade that one of the names allows. */
export const mayDowngrade = (running: string, declared: string, allow: readonly string[]) =>
  isPatchDowngrade(running, declared) && allow.includes(`downgrade/${running}`);

/** The command that consents to a downgrade from all of these versions. */
export function downgradeCommand(versions: readonly string[], allowedForRun?: readonly string[]) {
  const names = sortVersions(versions).map((version) => `downgrade/${version}`);
  return `${allowSetting(names, allowedForRun)} pulumi up`;
}

/** Reports a node's newer versions that this run may not downgrade. */
export function findNewerVersions(
  node: NodeSpec,
  machine: ConfiguredNode,
  {
    allow,
    allowedForRun,
    revertible = [],
    outdatedKubernetes,
  }: Partial<PlanInputs> & Pick<PlanInputs, "allow">,
): string[] {
  const own = listRevertible(node, machine);
  return listNewerVersions(node, machine)
    .filter(({ running, declared }) => !mayDowngrade(running, declared, allow))
    .map(({ product, running, declared }) => {
      const fact = `it runs ${product} ${running}, which is newer than the declared ${declared}`;
      // This node holds back the change of the control plane that declaring its version would need.
      const isAhead =
        product === "Kubernetes" &&
        outdatedKubernetes &&
        minorOf(running) > Math.max(minorOf(outdatedKubernetes), minorOf(declared));
      if (isAhead && node.role === "worker")
        return `${fact}. Set paused: true in its entry until the control plane has caught up`;
      const keep =
        product === "Talos"
          ? `set phoebe:talosVersion to ${running}, or talosVersion in this node's entry`
          : `set phoebe:kubernetesVersion to ${running}`;
      const goBack = isPatchDowngrade(running, declared)
        ? `To downgrade, run ${downgradeCommand([...own, ...revertible], allowedForRun)}`
        : `phoebe does not go back a minor version: see ${docLink("guides/upgrade.md#go-back")}`;
      return `${fact}. To keep that, ${keep}. ${goBack}`;
    });
}

/** Lists the versions of a node that `downgrade/` names can take back. */
export const listRevertible = (node: NodeSpec, machine: ConfiguredNode) =>
  listNewerVersions(node, machine)
    .filter(({ running, declared }) => isPatchDowngrade(running, declared))
    .map(({ running }) => running);

/** Says from which versions an unblocked node is downgraded. */
export const describeDowngrades = (node: NodeSpec, machine: ConfiguredNode) =>
  listNewerVersions(node, machine).map(
    ({ product, running, declared }) =>
      `downgrade/${running} allows the downgrade of ${product} from ${running} to ${declared}`,
  );
