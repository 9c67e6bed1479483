/**
 * What a restore stores. Without it, a half-restored cluster looks like a healthy cluster. The
 * *record* is a local file, from which the restore resumes. The *mark* is on the control plane
 * nodes, where every computer finds it.
 */

import { z } from "zod";
import { fromStored } from "../../util/stored.ts";
import type { NodeRef } from "./declared.ts";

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

/**
 * The mark's key in Talos's META partition, the last of three that are reserved for users. The
 * mark cannot be in Kubernetes, which only answers minutes after etcd has taken the snapshot.
 */
export const restoreMarkKey = 0x0e;

/** Precedes the mark's JSON, and tells it from a value of the user's. */
export const restoreMarkPrefix = "phoebe-restore:";

/** The format of the mark. It is never removed, because it means nothing once the workers reboot. */
export const restoreMarkFormat = {
  version: 1,
  schema: z.object({
    /** As in the record. */
    bootIds: z.record(z.string(), z.string()).readonly(),
    /**
     * A time shortly before the snapshot was sent, by the control plane's clocks, in seconds since
     * the Unix epoch. 0 if it is unknown.
     */
    notBefore: z.number(),
  }),
};

export type RestoreMark = Readonly<z.infer<typeof restoreMarkFormat.schema>>;

/**
 * Parses the value of a node's META key. Undefined if it is no mark.
 *
 * @throws {UserError} If its format is newer, or it is damaged.
 */
export function parseMark(node: NodeRef, value: string | undefined): RestoreMark | undefined {
  if (!value?.startsWith(restoreMarkPrefix)) return undefined;
  return fromStored(restoreMarkFormat, value.slice(restoreMarkPrefix.length), {
    name: `The META key ${restoreMarkKey} of ${node.hostname}`,
    ifDamaged:
      "It says which workers the last restore has to reboot. Check that each has rebooted since.\n" +
      `Then run:\n  talosctl -n ${node.address} meta delete ${restoreMarkKey}`,
  });
}
