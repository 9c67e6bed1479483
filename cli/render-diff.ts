/** `phoebe render --diff`: compares machine configs with those of another commit. */
import { existsSync, mkdirSync, mkdtempDisposableSync, readFileSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { execa } from "execa";
import { argv } from "../lib/clients/arguments.ts";
import { abortOnSignals } from "../lib/clients/system.ts";
import { stackFiles } from "../lib/config/settings.ts";
import { UncheckedError, UserError } from "../lib/util/errors.ts";
import { environmentOutsideRepository, removeWorktree, runGit } from "../lib/util/git.ts";
import { packageRoot, packageScript, projectRoot } from "../lib/util/paths.ts";
import { filterText } from "../lib/util/redact.ts";
import { forStream, screenStyle as style } from "../lib/util/style.ts";
import { findEdits, type NodeDiff } from "./config-edits.ts";

/**
 * Returns the differences as a unified diff, and as data. Both are empty if nothing differs.
 *
 * @param stack - The value of `--stack`.
 * @param writeCurrent - Writes the working tree's configs into a folder.
 */
export async function diffAgainst(
  commit: string,
  stack: string | undefined,
  writeCurrent: (folder: string) => void,
): Promise<{ patch: string; nodes: NodeDiff[] }> {
  return withCheckout(commit, async (project, folder, cancelSignal) => {
    const before = join(folder, "before");
    mkdirSync(before);
    if (hasStack(project, stack)) {
      const args = ["render", "--out", before, ...(stack ? ["--stack", stack] : [])];
      const script = prepareCliScript(project);
      const env = environmentOutsideRepository();
      const options = { cwd: project, env, extendEnv: false, cancelSignal, reject: false };
      const { failed, stderr } = await execa(process.execPath, [script, ...args], options);
      // This is no error of the working tree, which may correct the other commit's mistake, revert
      // its newer Talos, or adapt its files to a new version of phoebe.
      if (failed) throw new UncheckedError(`Cannot compare with ${commit}: ${stderr}`);
    }
    writeCurrent(join(folder, "after"));
    return { patch: formatPatch(folder), nodes: compareNodes(folder) };
  });
}

/**
 * Checks out another commit for the duration of a comparison.
 *
 * @param compare - Gets the project's folder in that commit, which may not exist, and a temporary
 *   folder.
 */
export async function withCheckout<T>(
  commit: string,
  compare: (project: string, folder: string, signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const cancelSignal = abortOnSignals();
  const git = (args: readonly string[]) => {
    const { status, stdout, stderr } = runGit(projectRoot, ...args);
    if (status !== 0) throw new UserError(`Cannot compare with ${commit}: ${stderr.trim()}`);
    return stdout.replace(/\n$/, "");
  };
  using folder = mkdtempDisposableSync(join(tmpdir(), "phoebe-render-"));
  const checkout = join(folder.path, "checkout");
  try {
    const prefix = git(argv`rev-parse --show-prefix`);
    git(argv`worktree add --quiet --detach ${checkout} ${commit}`);
    return await compare(join(checkout, prefix), folder.path, cancelSignal);
  } catch (error) {
    cancelSignal.throwIfAborted();
    throw error;
  } finally {
    removeWorktree(projectRoot, checkout);
  }
}

function hasStack(project: string, stack: string | undefined): boolean {
  if (!existsSync(project)) return false;
  return stack ? stackFiles(project).has(basename(stack)) : stackFiles(project).size > 0;
}

/**
 * Returns the CLI script with which to render the other commit. In phoebe's own repository that is
 * the commit's own script, so that the diff also shows the effect of code changes.
 */
function prepareCliScript(project: string): string {
  const program = join(project, "cli/main.ts");
  if (projectRoot !== packageRoot || !existsSync(program)) return packageScript("cli/main.ts");
  symlinkSync(join(projectRoot, "node_modules"), join(project, "node_modules"));
  return program;
}

/** Runs `git diff` on the folders `before` and `after`. */
function diffFolders(cwd: string, ...format: string[]): string {
  const flags = ["--no-index", "--no-ext-diff", "--no-color", "--find-renames", ...format];
  const { status, stdout, stderr } = runGit(cwd, "diff", ...flags, "before", "after");
  // Exit code 1 means that there are differences.
  if (status !== 0 && status !== 1) throw new UserError(`git diff failed: ${stderr.trim()}`);
  return stdout.replace(/\n$/, "");
}

/** Compares each node's configs. git pairs the files, because it recognizes a renamed node. */
function compareNodes(folder: string): NodeDiff[] {
  const read = (side: string, name: string | undefined) =>
    name ? filterText(readFileSync(join(folder, side, `${name}.yaml`), "utf8")) : "";
  // Each entry is `<status>\t<path>`, with a second path if the file was renamed.
  const entries = diffFolders(folder, "--name-status").split("\n").filter(Boolean);
  return entries.map((entry) => {
    const [status, ...paths] = entry.split("\t");
    const names = paths.map((path) => path.replace(/^\w+\/|\.yaml$/g, ""));
    const before = status === "A" ? undefined : names[0];
    const after = status === "D" ? undefined : names.at(-1);
    return { before, after, edits: findEdits(read("before", before), read("after", after)) };
  });
}

function formatPatch(folder: string): string {
  const patch = diffFolders(folder, "--no-prefix", "--unified=5");
  // git's own colors are configurable, and the output filter would print them as text.
  return patch.replace(/^[-+].*/gm, (line) =>
    forStream(line.startsWith("+") ? style.good(line) : style.removed(line)),
  );
}
