/** Checks out the commit that the cluster runs now, so that its stack can be brought up. */
import { accessSync, constants, cpSync, existsSync, linkSync, symlinkSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import { execa } from "execa";
import { UserError } from "../../lib/util/errors.ts";
import { makeFolder, readIfPresent } from "../../lib/util/files.ts";

/** The root folders of the user's repository and of the checkout. */
interface Roots {
  readonly repository: string;
  readonly checkout: string;
}

/**
 * Checks out a commit of the project's whole repository, with its packages and ignored files.
 *
 * @param checkout - Where to create the git worktree. The caller removes it.
 * @returns The project's folder in the checkout.
 * @throws {UserError} If the commit is unknown.
 */
export async function checkOut(project: string, commit: string, checkout: string): Promise<string> {
  const repository = await git(project, "rev-parse", "--show-toplevel");
  const withoutHooks = ["-c", "core.hooksPath=/dev/null"];
  await git(repository, ...withoutHooks, "worktree", "add", "--detach", "--", checkout, commit);

  const roots = { repository, checkout };
  const prefix = relative(repository, project);
  await linkIgnoredFiles(roots);
  // In an npm workspace, the packages are above the project.
  for (const folder of ancestorsOf(prefix)) await providePackages(roots, folder);
  return join(checkout, prefix);
}

/** @throws {UserError} If the commit is unknown, or the working tree does not differ from it. */
export async function assertChangedSince(project: string, commit: string): Promise<void> {
  const repository = await git(project, "rev-parse", "--show-toplevel");
  const changed = await git(repository, "diff", "--name-only", "--end-of-options", commit, "--");
  if (changed || (await git(repository, "ls-files", "--others", "--exclude-standard"))) return;
  throw new UserError(
    `Nothing differs from ${commit}. If the change is already committed, name the commit that ` +
      "the cluster runs now: --from <commit>",
  );
}

/**
 * Links the files that git ignores into the checkout. A stack may need ignored files, such as a
 * patch with a secret in it.
 */
async function linkIgnoredFiles({ repository, checkout }: Roots): Promise<void> {
  const exclusions = ["node_modules", ".*", "backups"].map(
    (name) => `:(exclude,glob)**/${name}/**`,
  );
  const args = ["ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--"];
  const ignored = (await git(repository, ...args, ...exclusions)).split("\0");
  // Skip Helm releases that were added after the commit: their folders would be incomplete.
  const isNewRelease = (folder: string) =>
    existsSync(join(repository, folder, "release.yaml")) && !existsSync(join(checkout, folder));

  // git lists a nested repository with a trailing slash.
  for (const file of ignored.filter((path) => path && !/(\/|\bnode_modules)$/.test(path))) {
    if (existsSync(join(checkout, file)) || ancestorsOf(file).some(isNewRelease)) continue;
    hardLink(join(repository, file), join(checkout, file));
  }
}

/** A symbolic link would lead outside the checkout, where a stack's files may not be. */
function hardLink(source: string, path: string): void {
  makeFolder(dirname(path));
  try {
    linkSync(source, path);
  } catch {
    // The file is on another file system, or another user owns it.
    if (isReadable(source)) cpSync(source, path, { verbatimSymlinks: true });
  }
}

function isReadable(path: string): boolean {
  try {
    accessSync(path, constants.R_OK);
    return true;
  } catch {
    return false;
  }
}

/**
 * Links `node_modules` into the checkout. If the commit has a different lock file, it installs that
 * commit's packages instead, so that an update of phoebe is rehearsed too.
 */
async function providePackages({ repository, checkout }: Roots, folder: string): Promise<void> {
  const [current, previous] = [join(repository, folder), join(checkout, folder)];
  if (!existsSync(join(current, "node_modules"))) return;

  const lockFile = readLockFile(previous);
  if (lockFile && lockFile !== readLockFile(current))
    await runForCheckout(previous, "npm", ["ci", "--no-audit", "--no-fund"]);
  else link(join(current, "node_modules"), join(previous, "node_modules"));
}

const readLockFile = (folder: string) => readIfPresent(join(folder, "package-lock.json"));

/** Creates a symbolic link at `path`, and any folders above it. */
export function link(target: string, path: string): void {
  makeFolder(dirname(path));
  symlinkSync(target, path);
}

/** Returns `["a/b", "a", "."]` for `a/b`. */
function ancestorsOf(path: string): string[] {
  return path === "" || path === "." ? ["."] : [path, ...ancestorsOf(dirname(path))];
}

const git = (cwd: string, ...args: string[]) => runForCheckout(cwd, "git", args);

async function runForCheckout(
  cwd: string,
  program: string,
  args: readonly string[],
): Promise<string> {
  const result = await execa(program, args, { cwd, reject: false, stdin: "ignore" });
  if (!result.failed) return result.stdout;
  const reason = (result.stderr || String(result.shortMessage)).replace(/\s+/g, " ").slice(0, 500);
  throw new UserError(`Cannot check out the commit to start from. ${program}: ${reason}`);
}
