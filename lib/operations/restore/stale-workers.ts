/** Prepares the reboots of the workers that have not rebooted since etcd was restored. */

import { discardBaseline } from "../../rollout/gates/baseline/write.ts";
import type { Context } from "../../rollout/model/context.ts";
import { hostnamesOf, type NodeRef, type NodeSpec, nameOf } from "../../rollout/model/declared.ts";
import { applyTransition, discardRestoredChange } from "../../rollout/model/node-state.ts";
import { waitFor } from "../../rollout/model/wait.ts";
import { getNode, listNodes, withApi } from "../../rollout/observe/kubernetes.ts";
import { readRestoreMarks, selectStaleWorkers } from "../../rollout/observe/unfinished-restore.ts";
import { StopError } from "../../rollout/stop/error.ts";
import { unfinishedRestoreStop } from "../../rollout/validation/unfinished-restore.ts";

/**
 * Clears what the snapshot says about a node's last change.
 *
 * @param bootId - The node's boot ID before the restore.
 */
export function discardOldChange(context: Context, node: NodeRef, bootId: string | undefined) {
  return withApi(context, async (api) => {
    const kubeNode = await getNode(api, node);
    if (kubeNode) await applyTransition(api, kubeNode, discardRestoredChange(bootId));
  });
}

/**
 * Lets `phoebe reboot` take over from an unfinished restore: discards what the snapshot has brought
 * back of an earlier rollout, as the restore would have.
 *
 * @param peers - The nodes that are not paused.
 * @returns The stale workers, whether or not they are selected.
 * @throws {StopError} If another node would be drained while a worker cannot take its pods.
 */
export async function prepareStaleWorkers(
  context: Context,
  peers: readonly NodeSpec[],
  selected: readonly NodeSpec[],
): Promise<NodeSpec[]> {
  const marks = await readRestoreMarks(context);
  const stale = await selectStaleWorkers(context, peers, marks);
  if (stale.length === 0) return [];
  const staysStale = stale.some((node) => !selected.includes(node));
  if (staysStale && selected.some((node) => !stale.includes(node)))
    throw new StopError(unfinishedRestoreStop(hostnamesOf(stale)));

  // The cluster's clock is only known once an API server has answered.
  await withApi(context, listNodes);
  const offset = context.clusterClock.now() - context.clock.now();
  await discardBaseline(context, Math.max(...marks.map(({ notBefore }) => notBefore)) - offset);
  for (const node of stale) {
    const bootId = await waitFor(context, nameOf(node), () => context.talos.bootId(node.address));
    await discardOldChange(context, node, bootId);
  }
  return stale;
}
