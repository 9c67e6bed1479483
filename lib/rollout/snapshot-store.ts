import { chmodSync, existsSync, readdirSync, renameSync, rmSync } from "node:fs";
import { basename, join } from "node:path";
import { prepareBackupDir } from "../config/backup-dir.ts";
import type { SnapshotStore } from "./model/context.ts";

const timestamp = () => new Date().toISOString().replace(/[-:]|\.\d+/g, "");

/** Keeps snapshots as `<folder>/<cluster>-<UTC time>-<label>.db`, and never deletes one. */
export function snapshotsIn(folder: string, clusterName: string): SnapshotStore {
  // The timestamp must directly follow the cluster's name, so that the cluster "home" does not
  // match the snapshots of "home-lab".
  const pattern = new RegExp(
    `^${clusterName}-(\\d{4})(\\d\\d)(\\d\\dT\\d\\d)(\\d\\d)(\\d\\dZ)-(.*)\\.db$`,
  );
  const list = () =>
    (existsSync(folder) ? readdirSync(folder) : []).filter((name) => pattern.test(name)).sort();

  return {
    newest() {
      const file = list().at(-1);
      if (!file) return undefined;
      // Take the time from the file's name, because copying a file resets its modification time.
      const takenAt = Date.parse(file.replace(pattern, "$1-$2-$3:$4:$5"));
      return {
        path: join(folder, file),
        label: file.replace(pattern, "$6"),
        ageSeconds: Math.abs(Date.now() - takenAt) / 1000,
      };
    },

    async save(label, write) {
      const path = join(folder, `${clusterName}-${timestamp()}-${label}.db`);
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

    archive() {
      const files = list();
      const target = join(folder, `${clusterName}-reset-${timestamp()}`);
      for (const file of files) {
        prepareBackupDir(target, file);
        renameSync(join(folder, file), join(target, file));
      }
      return files.length > 0 ? target : undefined;
    },
  };
}
