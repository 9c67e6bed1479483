/** Marks the control plane before a restore, so that every computer can tell if it is unfinished. */

import type { Context } from "../../rollout/model/context.ts";
import { type NodeRef, nameOf } from "../../rollout/model/declared.ts";
import { warn } from "../../rollout/model/events.ts";
import {
  type RestoreMark,
  restoreMarkFormat,
  restoreMarkKey,
  restoreMarkPrefix,
} from "../../rollout/model/restore-record.ts";
import { waitUpTo } from "../../rollout/model/wait.ts";
import { readKubeletStart } from "../../rollout/observe/unfinished-restore.ts";
import { toStored } from "../../util/stored.ts";

const timeoutSeconds = 30;

/**
 * Writes the mark to each control plane node whose key the user has not taken. A cluster that is
 * down is worse than one without a mark, so a failure does not stop the restore.
 *
 * @param controlPlane - The nodes, which have all rebooted or been installed for this restore.
 */
export async function markRestore(
  context: Context,
  controlPlane: readonly NodeRef[],
  bootIds: RestoreMark["bootIds"],
): Promise<void> {
  const { talos } = context;
  const starts = await Promise.all(controlPlane.map((node) => readKubeletStart(context, node)));
  const mark = toStored(restoreMarkFormat, { bootIds, notBefore: Math.max(...starts) });
  let isMarked = false;
  for (const node of controlPlane) {
    await waitUpTo(context, timeoutSeconds, `${nameOf(node)} to record the restore`, async () => {
      const current = await talos.metaValue(node.address, restoreMarkKey);
      if (current && !current.startsWith(restoreMarkPrefix)) return;
      await talos.writeMeta(node.address, restoreMarkKey, restoreMarkPrefix + JSON.stringify(mark));
      isMarked = true;
    });
  }
  if (isMarked) return;
  warn(context, {
    text:
      `the META key ${restoreMarkKey} is in use or cannot be written, so only runs in this ` +
      "folder notice if this restore is interrupted",
  });
}
