import { spawnSync } from "node:child_process";
import { appendFileSync, existsSync, readFileSync } from "node:fs";
import { dirname, join, relative, sep } from "node:path";
import { UserError } from "../clients/errors.ts";

/** Whether git confirms that it ignores a path. A tracked file is never ignored. */
export const isIgnored = (folder: string, path: string): boolean =>
  spawnSync("git", ["check-ignore", "--quiet", "--", path], { cwd: folder }).status === 0;

/** Returns the result of `git ls-files`, which is empty outside a repository. */
export function listFiles(folder: string, ...args: string[]): string[] {
  const { stdout } = spawnSync("git", ["ls-files", "-z", ...args], {
    cwd: folder,
    encoding: "utf8",
    // The default would silently truncate the list in a large repository.
    maxBuffer: Number.POSITIVE_INFINITY,
  });
  return (stdout ?? "").split("\0").filter(Boolean);
}

/** Adds patterns to a folder's .gitignore, and keeps what is already there. */
export function addIgnorePatterns(folder: string, patterns: readonly string[]): void {
  const file = join(folder, ".gitignore");
  const lines = (existsSync(file) ? readFileSync(file, "utf8") : "").split("\n");
  // A negation can override any pattern above it.
  const effective = lines.slice(lines.findLastIndex((line) => line.startsWith("!")) + 1);
  const missing = patterns.filter((pattern) => !effective.includes(pattern));
  if (missing.length > 0)
    appendFileSync(file, `${lines.at(-1) ? "\n" : ""}${missing.join("\n")}\n`);
}

/**
 * Unregisters one worktree, if it exists. `git worktree prune` would also drop the index and HEAD
 * of the user's worktrees that are moved or not mounted, as in a dev container.
 */
export function removeWorktree(root: string, path: string): void {
  spawnSync("git", ["worktree", "remove", "--force", path], { cwd: root });
}

/**
 * Returns the repository's top folder, and a folder's path in it: "" or a path that ends in "/".
 *
 * @throws {UserError} Outside a git repository.
 */
export function locateInRepository(folder: string): { top: string; prefix: string } {
  const args = ["rev-parse", "--show-toplevel", "--show-prefix"];
  const { status, stdout } = spawnSync("git", args, { cwd: folder, encoding: "utf8" });
  if (status !== 0) throw new UserError(`${folder} is not in a git repository. Run git init.`);
  const [top = "", prefix = ""] = stdout.split("\n");
  return { top, prefix };
}

/** Returns the top of the git repository around an absolute path, or that path if there is none. */
export function findRepositoryTop(start: string): string {
  for (let folder = start; ; folder = dirname(folder)) {
    if (existsSync(join(folder, ".git"))) return folder;
    if (folder === dirname(folder)) return start;
  }
}

/** Whether a path is a folder or below it. Symbolic links are not resolved. */
export const isInside = (folder: string, path: string) =>
  relative(folder, path).split(sep)[0] !== "..";
