/** The project as its owners have it: a fork of a repository that moves on. */
import { cpSync, existsSync, mkdirSync, mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { execa } from "execa";
import { onTestFinished } from "vitest";
import { root } from "./lab.ts";

const who = ["-c", "user.name=owner", "-c", "user.email=owner@example.org"];
export const git = async (cwd: string, ...args: string[]) =>
  (await execa("git", [...who, ...args], { cwd })).stdout;

export async function commit(project: string): Promise<void> {
  await git(project, "add", ".");
  await git(project, "commit", "--quiet", "--message=change");
}

/** A repository with the files that are here now, and a clone of it. What was built is there already. */
export async function makeFork(): Promise<{ phoebe: string; fork: string }> {
  const folder = mkdtempSync(join(tmpdir(), "fork-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  const [phoebe, fork] = [join(folder, "phoebe"), join(folder, "fork")];
  const files = (await git(root, "ls-files", "--cached", "--others", "--exclude-standard")).split(
    "\n",
  );
  for (const file of files.filter((file) => existsSync(join(root, file))))
    cpSync(join(root, file), join(phoebe, file));
  await git(phoebe, "init", "--quiet", "--initial-branch=main");
  await commit(phoebe);
  await git(folder, "clone", "--quiet", phoebe, fork);
  mkdirSync(join(fork, ".lab"));
  for (const built of ["node_modules", ".lab/bin"])
    symlinkSync(join(root, built), join(fork, built));
  return { phoebe, fork };
}
