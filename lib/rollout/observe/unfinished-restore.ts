/** Finds the workers that an unfinished restore has yet to reboot. */

import pMap from "p-map";
import type { ReadContext } from "../model/context.ts";
import { isControlPlane, type NodeSpec } from "../model/declared.ts";
import { orUnknown } from "../model/wait.ts";
import type { Observed } from "./observe.ts";

/**
 * Returns the hostnames of the unpaused workers that answer, and have not rebooted since etcd was
 * restored. It sends no request unless this computer has the record of an unfinished restore.
 */
export async function findStaleWorkers(
  { snapshots, talos }: ReadContext,
  nodes: readonly NodeSpec[],
  observed: Observed,
): Promise<string[]> {
  const bootIds = snapshots.bootsBeforeRestore() ?? {};
  const workers = nodes
    .filter((node) => !isControlPlane(node) && !node.paused && bootIds[node.hostname])
    .filter(({ hostname }) => observed.nodes.get(hostname)?.state === "configured");
  const ifStale = async ({ hostname, address }: NodeSpec) =>
    (await orUnknown(talos.bootId(address))) === bootIds[hostname] ? hostname : [];
  return (await pMap(workers, ifStale, { concurrency: 8 })).flat();
}
