/**
 * Lets Ceph itself say whether it can do without a node. Its objects in Kubernetes do not show a
 * pool or a CRUSH rule that was made with Ceph's own tools. But a drain stops the node's OSDs, and
 * Ceph then reports any data that only they can serve.
 */

import { messagesOf } from "../model/conditions.ts";
import type { Context } from "../model/context.ts";
import { retryIfAny, sleep, waitUpTo } from "../model/wait.ts";
import { anyApiServer, withApi } from "../observe/kubernetes.ts";
import { findUnrefreshed, readStorage, type StorageReport } from "../observe/storage/checks.ts";

/** Ceph reports a placement group after a minute without service (`mon_pg_stuck_threshold`). */
const reportSeconds = 90;
/** Rook refreshes its status once a minute, but the drain may have moved its operator. */
const refreshSeconds = 300;

/**
 * Waits until the periodically updated statuses show the effects of a drain that has just ended.
 *
 * @returns The timestamps of the statuses that may not show them. After a timeout, a status may
 *   still have that timestamp.
 */
export async function waitForStatusAfterDrain(
  context: Context,
): Promise<StorageReport["refreshedAt"]> {
  const read = () => withApi(context, async (api) => (await readStorage(context, api)).refreshedAt);
  if (Object.keys(await read()).length === 0) return {};

  const { storageTimeoutSeconds } = context.cluster;
  context.log("checking that Ceph serves all of its data without the drained node");
  // A short storage timeout shortens both waits.
  await sleep(context, Math.min(reportSeconds, storageTimeoutSeconds / 2));
  const outdated = await read();
  const check = async () => {
    const { refreshedAt } = await readStorage(context, await anyApiServer(context));
    retryIfAny(messagesOf(findUnrefreshed(outdated, refreshedAt)));
  };
  await waitUpTo(context, Math.min(refreshSeconds, storageTimeoutSeconds), "Ceph's status", check);
  return outdated;
}
