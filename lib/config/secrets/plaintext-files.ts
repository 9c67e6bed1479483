/** Keeps files that hold secrets in plain text away from git and from other users. */

import { existsSync, realpathSync, statSync } from "node:fs";
import { basename, dirname, join, relative, resolve } from "node:path";
import { shellPath } from "../../util/command-line.ts";
import { ConfigError, type Problem } from "../../util/config-error.ts";
import {
  findGitRoot,
  isIgnored,
  isInRepository,
  listFiles,
  listFilteredFiles,
  runGit,
} from "../../util/git.ts";

/** Why git might commit a file. `path` has no symbolic links. */
type CommitRisk = { readonly path: string } & (
  | { readonly type: "not-ignored" | "tracked" }
  | { readonly type: "unknown"; readonly reason: string }
);

/**
 * Returns why git might commit a file, which need not exist yet. The result is undefined only if
 * no repository contains the file, or if git confirms that it ignores it.
 */
export function findCommitRisk(file: string): CommitRisk | undefined {
  // git stores a link as a link, so only the place of the content matters.
  const { folder, path } = locate(resolve(file));
  if (!isInRepository(folder)) return undefined;
  // In a folder that a commit has made look like a bare repository, git would obey its config.
  const cwd = findGitRoot(folder);
  const git = (...args: string[]) => runGit(cwd, ...args, "--", `./${relative(cwd, path)}`);

  const { status, stderr } = git("check-ignore", "--quiet");
  if (status === 0) return undefined;
  if (status === 1) {
    const isTracked = git("--literal-pathspecs", "ls-files", "--error-unmatch").status === 0;
    return { path, type: isTracked ? "tracked" : "not-ignored" };
  }
  // git's message includes the remedy, such as safe.directory in a dev container.
  const reason = stderr.trim().replace(/\s+/g, " ");
  return { path, type: "unknown", reason: reason || "git failed without a message" };
}

/**
 * Whether a file's content stays out of the project's repository, or git cannot tell.
 *
 * @param file - Relative to `root`.
 */
export function isPrivateFile(root: string, file: string): boolean {
  const risk = findCommitRisk(resolve(root, file));
  if (!risk || risk.type === "unknown") return true;
  if (listFilteredFiles(root).includes(risk.path)) return true;
  // An ignored folder may be the clone of another repository, which tracks the file.
  return isIgnored(findGitRoot(resolve(root)), risk.path);
}

/**
 * Returns those of the files that exist and are private. It asks git only once about all the files
 * that git tracks.
 *
 * @param files - Relative to `root`.
 */
export function findPrivateFiles(root: string, files: readonly string[]): string[] {
  const gitRoot = realpathSync.native(findGitRoot(resolve(root)));
  const tracked = new Set(listFiles(gitRoot).map((name) => join(gitRoot, name)));
  for (const path of listFilteredFiles(root)) tracked.delete(path);
  return files.filter((file) => {
    const path = resolve(root, file);
    return existsSync(path) && !tracked.has(realpathSync.native(path)) && isPrivateFile(root, file);
  });
}

/** Resolves the links in a path, and returns it with its innermost folder that exists. */
function locate(path: string): { folder: string; path: string } {
  if (existsSync(path)) {
    const real = realpathSync.native(path);
    return { folder: statSync(real).isDirectory() ? real : dirname(real), path: real };
  }
  const parent = locate(dirname(path));
  return { folder: parent.folder, path: join(parent.path, basename(path)) };
}

/**
 * Checks that git will not commit a file that holds, or is about to hold, secrets in plain text.
 *
 * @param file - Its path, which may be relative to `root`.
 * @param options.willBeIgnored - The caller is about to add it to `.gitignore`.
 * @throws {ConfigError} Unless git ignores the file, or it is outside every repository.
 */
export function assertKeptOutOfGit(root: string, file: string, { willBeIgnored = false } = {}) {
  const risk = findCommitRisk(resolve(root, file));
  if (!risk || (willBeIgnored && risk.type === "not-ignored")) return;
  const detail = `is for secrets in plain text, and ${describeRisk(risk)}`;
  throw new ConfigError(file, [{ path: "the file", detail }]);
}

function describeRisk(risk: CommitRisk): string {
  const path = relative(".", risk.path);
  switch (risk.type) {
    case "not-ignored":
      return `git does not ignore it. Add ${path} to .gitignore, or keep it outside the repository`;
    case "tracked":
      return (
        `git tracks it. Run git rm --cached ${shellPath(path)}, and add it to .gitignore. ` +
        "If secrets were ever committed, rotate them"
      );
    case "unknown":
      return (
        "git cannot confirm that it ignores it. Keep it outside the repository, or correct this: " +
        risk.reason
      );
  }
}

/**
 * Warns if a file's mode lets other users read or change it. This is no error, because some file
 * systems, such as a Windows folder in a dev container, cannot store another mode.
 */
export function fileModeWarnings(root: string, file: string): Problem[] {
  if ((statSync(resolve(root, file)).mode & 0o066) === 0) return [];
  const detail = `holds secrets in plain text, and is open to other users. Run chmod 600 ${shellPath(file)}`;
  return [{ path: file, detail }];
}
