/**
 * The oracle's rule for advice: phoebe advises erasing a node or restoring etcd only if data really is
 * lost, and then advises the smallest cure. A fault may end while a command runs, so any moment of the
 * command counts.
 */

import type { Remedy } from "../../../lib/rollout/stop/remedy.ts";
import type { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";
import type { Run } from "./process.ts";

/** Finds drastic commands in advice that has no action of its own. */
const drasticCommand =
  /phoebe (restore|reset|remove-node .*--reset)|talosctl .*\b(reset|etcd leave)\b/;

/**
 * Whether the model's state justifies a remedy.
 *
 * @param unconfirmed - The machines whose last config from phoebe is from a step that did not succeed.
 *   From outside, such a machine that is switched off looks like one that the config has locked out.
 */
export function isJustified(
  cluster: Cluster,
  { declared, startedAt }: Pick<Run, "declared" | "startedAt">,
  remedy: Remedy,
  unconfirmed: (machine: Machine) => boolean,
): boolean {
  const { machines, members, alarm, alarmedMachine } = cluster;
  const hasLostData = ({ dataIntactSince }: Machine) => dataIntactSince >= startedAt;
  const isDeclared = ({ hostname }: Machine) =>
    declared.nodes.some((node) => node.hostname === hostname);
  const named = machines.filter((machine) =>
    "hostnames" in remedy
      ? remedy.hostnames.includes(machine.hostname)
      : "address" in remedy && cluster.machineAt(remedy.address) === machine,
  );
  const lacksMajority = (some: readonly Machine[]) =>
    2 * some.filter(hasLostData).length >= some.length;
  // phoebe cannot know of a member that is not declared, unless etcd has a quorum.
  const controlPlane = machines.filter((each) => isDeclared(each) && each.hostname.startsWith("c"));
  const needsRestore =
    lacksMajority(controlPlane) || lacksMajority(members.map(({ machine }) => machine));

  switch (remedy.action) {
    case "restore":
      return needsRestore;
    case "restore-over-quorum":
      return alarm === "CORRUPT" && (!alarmedMachine || members.length < 3);
    case "rebuild-member":
      return alarm === "CORRUPT" && named[0] === alarmedMachine;
    case "reset-at-console":
      return named.every((machine) => machine.active?.breaks.access || unconfirmed(machine));
    // By deleting a node's entry, the user has begun to remove it.
    case "remove-node":
    case "reinstall":
      return named.every((machine) => hasLostData(machine) || !isDeclared(machine));
    default:
      if (!("instruction" in remedy) || !drasticCommand.test(remedy.instruction)) return true;
      return (
        needsRestore ||
        !machines.every(isDeclared) ||
        declared.nodes.some(({ generation }) => generation > 1)
      );
  }
}
