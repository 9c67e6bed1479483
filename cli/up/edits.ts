/** Notices that the user has edited a file which the program may read. */
import { lstatSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { findGitRoot, isInRepository, listFiles } from "../../lib/util/git.ts";

/** The folders that change in any run. */
const toolFolders = new Set(["node_modules", ".git", ".phoebe", ".pulumi"]);

/**
 * Whether a file may have been written, added or deleted since a time. It looks at the whole
 * project, and at the files that git tracks around it. True if it cannot tell.
 *
 * @param root - The project's folder.
 * @param sinceMs - Milliseconds since the Unix epoch.
 */
export function mayBeEditedSince(root: string, sinceMs: number): boolean {
  // Unlike the time of modification, ctime also changes if an older file is moved into place.
  const isChanged = (path: string): boolean => lstatSync(path).ctimeMs >= sinceMs;
  const hasChange = (folder: string): boolean =>
    isChanged(folder) ||
    readdirSync(folder, { withFileTypes: true })
      .filter(({ name }) => !toolFolders.has(name))
      .some((entry) => (entry.isDirectory() ? hasChange : isChanged)(join(folder, entry.name)));
  try {
    const gitRoot = findGitRoot(root);
    const tracked = isInRepository(root) ? listFiles(gitRoot) : [];
    return hasChange(root) || tracked.some((name) => isChanged(join(gitRoot, name)));
  } catch {
    return true;
  }
}
