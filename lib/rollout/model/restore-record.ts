/**
 * The record of an unfinished restore. Without the record, a half-restored cluster looks like a
 * healthy cluster.
 */

import { z } from "zod";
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
