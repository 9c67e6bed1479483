/** The oracle's rule that a run does not spread a boot that never ends. */

import type { Cluster } from "./cluster.ts";
import { namesIn, type Run } from "./process.ts";

/**
 * Returns a violation if more running nodes than `allowed` wait for an extension in their boot.
 * Talos reboots each of them after 70 minutes, without a drain.
 *
 * @param allowed - One if the run has stopped, for the node that it has stopped at.
 */
export function findUnfinishedBoots({ machines }: Cluster, run: Run, allowed: number): string[] {
  const stuck = machines.filter(({ hostname, extensions }) => {
    const isAccepted = namesIn(run).some((name) => name.startsWith(`node/${hostname}/ext-`));
    return extensions.holdsBoot && !isAccepted;
  });
  // A run may find nodes that are stuck already, and a new cluster's machines are installed at once.
  const hasSpread = stuck.some(
    ({ bootedAt, extensions }) => bootedAt > run.startedAt && !extensions.wasHeldBefore,
  );
  if (stuck.length <= allowed || !hasSpread || (run.isBringUp && allowed > 0)) return [];
  return [`boot: it does not end on ${stuck.map(({ hostname }) => hostname).join(", ")}`];
}
