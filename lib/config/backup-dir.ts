import { readdirSync } from "node:fs";
import { addIgnorePatterns, makeFolder } from "../util/files.ts";
import { isIgnored } from "../util/git.ts";

/** The .gitignore patterns for finished and partial etcd snapshots. */
const snapshotPatterns = ["*.db", "*.db.*"];

/**
 * Creates the folder for etcd snapshots, and makes git ignore them because they hold every Secret.
 * Other files in the folder are not affected. Call this before writing a snapshot.
 */
export function prepareBackupDir(folder: string, fileName = "sample.db"): void {
  makeFolder(folder, 0o700);
  const samples = [fileName, `${fileName}.part`];
  if (samples.every((sample) => isIgnored(folder, sample))) return;

  // In a new folder, .gitignore also ignores itself, so that `git status` stays clean.
  const isEmpty = readdirSync(folder).length === 0;
  addIgnorePatterns(folder, isEmpty ? ["/.gitignore", ...snapshotPatterns] : snapshotPatterns);
}
