/** Queries and small edits of the git repository around a project. */
import { spawnSync } from "node:child_process";
import { appendFileSync, chmodSync, existsSync, mkdirSync } from "node:fs";
import { dirname, join, relative, sep } from "node:path";
import { UserError } from "./errors.ts";
import { readIfPresent } from "./files.ts";

/** Runs git without throwing. `status` is null if git is not installed. */
function runGit(cwd: string, ...args: string[]) {
  // The default buffer would silently truncate the output in a large repository.
  const maxBuffer = Number.POSITIVE_INFINITY;
  const { status, stdout, stderr } = spawnSync("git", args, { cwd, encoding: "utf8", maxBuffer });
  return { status, stdout: stdout ?? "", stderr: stderr ?? "git cannot be run. Install it." };
}

/** Whether git confirms that it ignores a path. A tracked file is never ignored. */
export const isIgnored = (folder: string, path: string): boolean =>
  runGit(folder, "check-ignore", "--quiet", "--", path).status === 0;

/** Whether git confirms that paths have neither unstaged changes nor untracked files. */
export function matchesIndex(folder: string, paths: readonly string[]): boolean {
  const { status, stdout } = runGit(folder, "status", "--porcelain", "--", ...paths);
  // The second column compares the working tree with the index.
  return status === 0 && stdout.split("\n").every((line) => line === "" || line[1] === " ");
}

/**
 * Returns the result of `git ls-files`, which is empty outside a repository.
 *
 * @throws {UserError} If git fails in a repository, as it does in one that another user owns.
 */
export function listFiles(folder: string, ...args: string[]): string[] {
  const { status, stdout, stderr } = runGit(folder, "ls-files", "-z", ...args);
  if (status !== 0 && existsSync(join(findGitRoot(folder), ".git")))
    throw new UserError(`Cannot list the files in ${folder}: ${stderr.trim()}`);
  return stdout.split("\0").filter(Boolean);
}

/** Adds patterns to a folder's .gitignore, and keeps what is already there. */
export function addIgnorePatterns(folder: string, patterns: readonly string[]): void {
  const file = join(folder, ".gitignore");
  const lines = (readIfPresent(file) ?? "").split("\n");
  // A negation can override any pattern above it.
  const effective = lines.slice(lines.findLastIndex((line) => line.startsWith("!")) + 1);
  const missing = patterns.filter((pattern) => !effective.includes(pattern));
  if (missing.length > 0)
    appendFileSync(file, `${lines.at(-1) ? "\n" : ""}${missing.join("\n")}\n`);
}

/** Creates a folder if it is missing, and hides its content from other users and from git. */
export function ensurePrivateFolder(folder: string): void {
  mkdirSync(folder, { recursive: true, mode: 0o700 });
  chmodSync(folder, 0o700);
  addIgnorePatterns(folder, ["*"]);
}

/**
 * Unregisters one worktree, if it exists. `git worktree prune` would also drop the index and HEAD
 * of the user's worktrees that are moved or not mounted, as in a dev container.
 */
export function removeWorktree(root: string, path: string): void {
  runGit(root, "worktree", "remove", "--force", path);
}

/**
 * Returns the repository's root, and a folder's path in it: "" or a path that ends in "/".
 *
 * @throws {UserError} Outside a git repository.
 */
export function locateInRepository(folder: string): { gitRoot: string; prefix: string } {
  const { status, stdout } = runGit(folder, "rev-parse", "--show-toplevel", "--show-prefix");
  if (status !== 0) throw new UserError(`${folder} is not in a git repository. Run git init.`);
  const [gitRoot = "", prefix = ""] = stdout.split("\n");
  return { gitRoot, prefix };
}

/** Returns the root of the git repository around an absolute path, or else that path. */
export function findGitRoot(start: string): string {
  for (let folder = start; ; folder = dirname(folder)) {
    if (existsSync(join(folder, ".git"))) return folder;
    if (folder === dirname(folder)) return start;
  }
}

/** Whether `path` is `folder` or below it. Symbolic links are not resolved. */
export const isInside = (folder: string, path: string) =>
  relative(folder, path).split(sep)[0] !== "..";
