/** Temporary git repositories. */
import { cpSync, existsSync, mkdirSync, mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { execa } from "execa";
import { onTestFinished } from "vitest";
import { root } from "./lab.ts";

const identity = ["-c", "user.name=user", "-c", "user.email=user@example.org"];

/** Runs git and returns its output. */
export const git = async (cwd: string, ...args: string[]) =>
  (await execa("git", [...identity, ...args], { cwd })).stdout;

/** Commits everything in a folder. */
export async function commit(folder: string): Promise<void> {
  await git(folder, "add", ".");
  await git(folder, "commit", "--quiet", "--message=change");
}

/**
 * Copies this working tree to a new repository, and returns its path. The copy shares node_modules
 * and the compiled machine simulator.
 */
export async function copyRepository(): Promise<string> {
  const copy = mkdtempSync(join(tmpdir(), "repository-"));
  onTestFinished(() => rmSync(copy, { recursive: true, force: true }));
  const files = await git(root, "ls-files", "--cached", "--others", "--exclude-standard");
  // Keep the timestamps, because the simulator is rebuilt if its sources look newer.
  for (const file of files.split("\n").filter((file) => existsSync(join(root, file))))
    cpSync(join(root, file), join(copy, file), { preserveTimestamps: true });
  await git(copy, "init", "--quiet", "--initial-branch=main");
  await commit(copy);

  mkdirSync(join(copy, ".lab"));
  for (const shared of ["node_modules", ".lab/bin"])
    symlinkSync(join(root, shared), join(copy, shared));
  return copy;
}
