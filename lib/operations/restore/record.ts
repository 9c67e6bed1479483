/** Keeps the record of an unfinished restore, and decides whether that restore can be resumed. */

import type { Context } from "../../rollout/model/context.ts";
import { type NodeRef, nameOf } from "../../rollout/model/declared.ts";
import type { RestoreRecord } from "../../rollout/model/restore-record.ts";
import { waitFor } from "../../rollout/model/wait.ts";
import { identify } from "../../rollout/observe/observe.ts";

/** Keeps the record between runs. Writing undefined deletes it. */
export interface RecordStore {
  read(): RestoreRecord | undefined;
  write(record: RestoreRecord | undefined): void;
}

/**
 * How long an unfinished restore can be resumed. After this time the cluster has been in use, so
 * the same command more likely means a new restore. The user's consent to reboot the workers has
 * lapsed too.
 */
const resumableSeconds = 3600;

/**
 * Finds an unfinished restore from this snapshot, whose etcd still runs.
 *
 * @param first - The node that receives the snapshot.
 */
export async function findUnfinishedRestore(
  context: Context,
  store: RecordStore,
  snapshotHash: string,
  first: NodeRef,
): Promise<"resumable" | "expired" | undefined> {
  const record = store.read();
  if (record?.snapshotHash !== snapshotHash) return undefined;
  const bootId = await waitFor(context, nameOf(first), () =>
    context.talos.bootId(first.address).catch(async (error) => {
      // The node has lost its disk since the restore began, and with it the restored data.
      if ((await identify(context, first)).state === "maintenance") return "";
      throw error;
    }),
  );
  if (record.bootIds[first.hostname] !== bootId) return undefined;
  const age = Math.abs(context.clock.now() - record.updatedAt);
  return age < resumableSeconds ? "resumable" : "expired";
}

/** Keeps the record from expiring while the restore is at work. */
export function renewRecord({ clock }: Context, store: RecordStore): void {
  const record = store.read();
  if (record) store.write({ ...record, updatedAt: clock.now() });
}
