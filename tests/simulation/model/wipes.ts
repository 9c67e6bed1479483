/** The simulation's safety checks for the commands that erase partitions. */
import type { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";
import type { Run } from "./process.ts";

/** Lists the rules broken by wiping a machine without first leaving etcd. */
export function findWipeViolations(
  cluster: Cluster,
  { confirmedWipe, confirmedAt = 0, mayReplace, overrides }: Run,
  machine: Machine,
): string[] {
  const { hostname } = machine;
  // etcd's data must be in a snapshot from this node, unless the user has skipped that check.
  // A cluster that worked while the prompt was open has newer writes.
  const since =
    mayReplace && machine.etcd.value && cluster.quorumSince < confirmedAt
      ? confirmedAt
      : machine.joinedSince;
  // A member that has joined since then has nothing but a copy of the others' data.
  const isCopy = mayReplace && machine.joinedSince > confirmedAt;
  const isSaved =
    overrides.allow.includes(`skip/snapshot/${hostname}`) ||
    cluster.snapshots.some(({ label, at }) =>
      isCopy ? at > confirmedAt : label.endsWith(hostname) && at > since,
    );
  const isRestore = confirmedWipe === "restore";
  return [
    !confirmedWipe && `consent: ${hostname} is wiped unasked`,
    !!machine.etcdData && !isSaved && `snapshot: the etcd data of ${hostname} was not saved`,
    isRestore &&
      !mayReplace &&
      cluster.hasQuorum &&
      `etcd: ${hostname} is wiped although etcd has quorum`,
  ].filter((violation) => violation !== false);
}

/**
 * Lists the directories of which erasing these partitions leaves no copy on any disk, and which the
 * user has not named, either themselves or by a directory that contains them.
 */
export function findUnnamedLosses(
  { storage, scheduler }: Cluster,
  { namedData = [], confirmedWipe, confirmedAt = 0 }: Run,
  machine: Machine,
  labels: readonly string[],
): string[] {
  // A disk can fail after phoebe's last look at it. `reset` and `restore` take theirs before the
  // first of their wipes.
  const lastLook = (confirmedWipe ? confirmedAt : scheduler.now) - 30;
  const hasCopy = (path: string) => {
    const own = storage.detached.find((each) => each.machine === machine && each.path === path);
    return storage.detached.some(
      ({ volume, machine: other, path: copy }) =>
        volume === own?.volume &&
        other !== machine &&
        !other.doomedPaths.includes(copy) &&
        (other.volumePaths.includes(copy) || other.diskLostAt > lastLook),
    );
  };
  const isNamed = (path: string) =>
    namedData.some((name) => `${machine.hostname}:${path}/`.startsWith(`${name}/`));
  return machine.pathsDestroyedBy(labels).filter((path) => !hasCopy(path) && !isNamed(path));
}
