/**
 * Decides what happens to a node that runs a newer version than is declared. A reverted upgrade
 * looks the same as a stale checkout or another tool's upgrade, so a downgrade needs
 * `PHOEBE_DOWNGRADE_FROM` to name the running version. It stays within a minor version, because
 * another one may have migrated etcd's data or the stored objects.
 */
import { staticPodComponents, versionIn } from "../../machine-config/kubernetes-versions.ts";
import { docLink } from "../../util/paths.ts";
import { isOlder, isPatchDowngrade, sortVersions } from "../../util/versions.ts";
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

/** Whether this is a patch downgrade from one of the versions in `PHOEBE_DOWNGRADE_FROM`. */
export const mayDowngrade = (running: string, declared: string, from: readonly string[] = []) =>
  isPatchDowngrade(running, declared) && from.includes(running);

/** The command that consents to a downgrade from all of these versions. */
export const downgradeCommand = (versions: readonly string[]) =>
  `PHOEBE_DOWNGRADE_FROM=${sortVersions(versions).join()} pulumi up`;

/** Reports a node's newer versions that this run may not downgrade. */
export function findNewerVersions(
  node: NodeSpec,
  machine: ConfiguredNode,
  { downgradeFrom, revertible = [] }: Pick<PlanInputs, "downgradeFrom" | "revertible">,
): string[] {
  const own = listRevertible(node, machine);
  return listNewerVersions(node, machine)
    .filter(({ running, declared }) => !mayDowngrade(running, declared, downgradeFrom))
    .map(({ product, running, declared }) => {
      const keep =
        product === "Talos"
          ? `set phoebe:talosVersion to ${running}, or talosVersion in this node's entry`
          : `set phoebe:kubernetesVersion to ${running}`;
      const goBack = isPatchDowngrade(running, declared)
        ? `To downgrade, run ${downgradeCommand([...own, ...revertible])}`
        : `phoebe does not go back a minor version: see ${docLink("guides/upgrade.md#go-back")}`;
      return (
        `it runs ${product} ${running}, which is newer than the declared ${declared}. To keep ` +
        `that, ${keep}. ${goBack}`
      );
    });
}

/** Lists the versions that `PHOEBE_DOWNGRADE_FROM` has to name for a node. */
export const listRevertible = (node: NodeSpec, machine: ConfiguredNode) =>
  listNewerVersions(node, machine)
    .filter(({ running, declared }) => isPatchDowngrade(running, declared))
    .map(({ running }) => running);

/** Says from which versions an unblocked node is downgraded. */
export const describeDowngrades = (node: NodeSpec, machine: ConfiguredNode) =>
  listNewerVersions(node, machine).map(
    ({ product, running, declared }) =>
      `PHOEBE_DOWNGRADE_FROM allows the downgrade of ${product} from ${running} to ${declared}`,
  );
