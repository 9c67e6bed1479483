/**
 * The record of an unfinished restore. Without the record, a half-restored cluster looks like a
 * healthy cluster.
 */

import { z } from "zod";
import type { Context } from "../../rollout/model/context.ts";
import { type NodeRef, nameOf } from "../../rollout/model/declared.ts";
import { waitFor } from "../../rollout/model/wait.ts";
import { identify } from "../../rollout/observe/observe.ts";
import { fromStored } from "../../util/stored.ts";

/** The format of the record's file. */
export const restoreFormat = {
  version: 1,
  schema: z.object({
    snapshotHash: z.string(),
    /** The boot IDs from before the snapshot was sent, by hostname, for the nodes that answered. */
    bootIds: z.record(z.string(), z.string()).readonly(),
    /** When the snapshot was sent, in seconds since the Unix epoch. */
    sentAt: z.number(),
    /** When the restore last made progress or failed, in seconds since the Unix epoch. */
    updatedAt: z.number(),
  }),
};

/**
 * The record is written just before the snapshot is sent. A record never permits wiping a member
 * that has quorum.
 */
export type RestoreRecord = Readonly<z.infer<typeof restoreFormat.schema>>;

/**
 * Parses the text of the record's file.
 *
 * @throws {UserError} If its format is newer, or it is damaged.
 */
export const parseRecord = (path: string, text: string): RestoreRecord =>
  fromStored(restoreFormat, text, {
    name: `The file ${path}`,
    ifDamaged:
      "It holds the progress of an unfinished restore. Delete it, and run the restore again. If\n" +
      "etcd already runs from the snapshot, add --replace, which starts the restore over.",
  });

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
