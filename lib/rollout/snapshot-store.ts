/** Keeps a cluster's etcd snapshots in a local folder. */

import { chmodSync, existsSync, readdirSync, renameSync, rmSync } from "node:fs";
import { basename, join } from "node:path";
import type { Credentials } from "../clients/credentials.ts";
import { prepareBackupDir } from "../config/backup-dir.ts";
import { readArgument } from "../util/files.ts";
import { assertNotCommitted } from "../util/git.ts";
import { projectRoot } from "../util/paths.ts";
import { sha256 } from "../util/strings.ts";
import type { SnapshotStore } from "./model/context.ts";
import type { ClusterSettings } from "./model/declared.ts";
import { parseRecord, type RestoreRecord } from "./model/restore-record.ts";

/** The current time for a file's name, such as `20260131T120000Z`. */
const timestamp = () => new Date().toISOString().replace(/[-:]|\.\d+/g, "");

/** Identifies a cluster by its Talos CA, for a command that lacks the secrets and their ID. */
export const keylessIdOf = ({ ca }: Credentials) => sha256(ca).slice(0, 8);

/** The file that holds the progress of an unfinished restore. */
export const restoreFileIn = (
  folder: string,
  { name, id }: Pick<ClusterSettings, "name" | "id">,
): string => join(folder, `${name}-${id}.db.restoring`);

/**
 * Reads the progress of an unfinished restore, if there is one.
 *
 * @throws {UserError} If the file is committed, damaged, or of a newer format.
 */
export function readRestoreFile(path: string, root = projectRoot): RestoreRecord | undefined {
  if (!existsSync(path)) return undefined;
  assertNotCommitted(root, path);
  return parseRecord(path, readArgument(path));
}

/**
 * Stores etcd snapshots as `<folder>/<name>-<ID>-<UTC time>-<label>.db`, and never deletes any.
 * Snapshots are found by the cluster's ID alone, because two stacks may have the same name, and a
 * name may change.
 */
export function snapshotsIn(
  folder: string,
  { name, id, keylessId = id }: Pick<ClusterSettings, "name" | "id"> & { keylessId?: string },
  root = projectRoot,
): SnapshotStore {
  const pattern = new RegExp(
    `^.*-(?:${id}|${keylessId})-(\\d{4})(\\d\\d)(\\d\\dT\\d\\d)(\\d\\d)(\\d\\dZ)-(.*)\\.db$`,
  );
  // The time is taken from the file's name, because copying a file resets its modification time.
  const timeOf = (file: string) => Date.parse(file.replace(pattern, "$1-$2-$3:$4:$5"));
  const list = () =>
    (existsSync(folder) ? readdirSync(folder) : [])
      .filter((file) => pattern.test(file))
      .sort((a, b) => timeOf(a) - timeOf(b));

  return {
    newest() {
      const file = list().at(-1);
      if (!file) return undefined;
      // An empty file with a recent name would keep an upgrade from taking its snapshot.
      assertNotCommitted(root, join(folder, file));
      return {
        path: join(folder, file),
        label: file.replace(pattern, "$6"),
        ageSeconds: Math.abs(Date.now() - timeOf(file)) / 1000,
      };
    },

    async save(label, write) {
      const path = join(folder, `${name}-${id}-${timestamp()}-${label}.db`);
      prepareBackupDir(folder, basename(path));
      // Include the PID, because parallel worker upgrades may each take a snapshot at once.
      const temporary = `${path}.${process.pid}`;
      try {
        await write(temporary);
        // A snapshot holds every Secret.
        chmodSync(temporary, 0o600);
        renameSync(temporary, path);
      } finally {
        for (const file of [temporary, `${temporary}.part`]) rmSync(file, { force: true });
      }
      return path;
    },

    bootsBeforeRestore: () => readRestoreFile(restoreFileIn(folder, { name, id }), root)?.bootIds,

    archive() {
      const files = list();
      const target = join(folder, `${name}-reset-${timestamp()}`);
      for (const file of files) {
        prepareBackupDir(target, file);
        renameSync(join(folder, file), join(target, file));
      }
      return files.length > 0 ? target : undefined;
    },
  };
}
