/** Decides, from the model's own state, whether the user's names cover a fault at its size. */
import type { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";
import { namesIn, type Run } from "./process.ts";
import { pgsPerOsd } from "./storage.ts";

/** The largest size with which the user has named a fact. 0 if it has no name. */
export function allowedSizeOf(run: Run, fact: string): number {
  const sizes = namesIn(run)
    .map((name) => name.split("="))
    .flatMap(([other, size = "1"]) => (other === fact ? Number(size) : []));
  return Math.max(0, ...sizes);
}

/**
 * Returns a name that storage would need and that the user has not given, if any.
 *
 * @param lost - How many nodes' replicas are missing, beyond what is always missing.
 * @param hasError - Whether the fault `storageError` counts.
 */
export function findUnallowedStorage(
  { storage }: Cluster,
  run: Run,
  { lost, hasError }: { lost: number; hasError: boolean },
): string | undefined {
  const { degradedPgs, pgs } = storage.undersized;
  const sizes: Record<typeof storage.kind, [fact: string, size: number][]> = {
    none: [],
    ceph: [
      ["ceph/storage/rook-ceph/PG_DEGRADED", degradedPgs + pgs + 2 * pgsPerOsd * lost],
      ["ceph/storage/rook-ceph/PG_DAMAGED", Number(hasError)],
    ],
    longhorn: [
      ["longhorn/shared", lost + Number(hasError)],
      ...[...storage.unschedulable].map(([name, lacking]): [string, number] => [
        `longhorn/apps/${name}`,
        lacking + lost,
      ]),
    ],
  };
  return sizes[storage.kind].find(([fact, size]) => allowedSizeOf(run, fact) < size)?.join("=");
}

/** The same for the instances of databases that are not on this machine. */
export function findUnallowedDatabase({ storage, workloads }: Cluster, run: Run, machine: Machine) {
  return storage.databases
    .map((app): [fact: string, size: number] => {
      const others = workloads
        .podsOf(app)
        .filter((pod) => app.on?.[pod.index] !== machine.hostname);
      return [`cloudnativepg/apps/${app.name}`, others.filter((pod) => !pod.isReady).length];
    })
    .find(([fact, size]) => allowedSizeOf(run, fact) < size)
    ?.join("=");
}
