/** The simulation's safety checks for `phoebe restore` and `phoebe reset`. */
import type { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";
import type { Run } from "./process.ts";

/** Lists the rules broken by wiping the partitions in `labels` without first leaving etcd. */
export function findWipeViolations(
  cluster: Cluster,
  { confirmedWipe, overrides }: Run,
  machine: Machine,
  labels: readonly string[],
): string[] {
  const { hostname } = machine;
  // etcd's data must be in a snapshot from this node, unless the user has skipped that check.
  const isSaved =
    overrides.skipGates.includes(`snapshot:${hostname}`) ||
    cluster.snapshots.some(({ label, at }) => label.endsWith(hostname) && at > machine.joinedSince);
  const losesVolumes = labels.includes("EPHEMERAL") && machine.volumePaths.length > 0;
  const isRestore = confirmedWipe === "restore";
  return [
    !confirmedWipe && `consent: ${hostname} is wiped unasked`,
    !!machine.etcdData && !isSaved && `snapshot: the etcd data of ${hostname} was not saved`,
    isRestore && cluster.hasQuorum && `etcd: ${hostname} is wiped although etcd has quorum`,
    isRestore && losesVolumes && `last-replica: ${hostname} is wiped with its volumes`,
  ].filter((violation) => violation !== false);
}
