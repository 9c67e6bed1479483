import { execFileSync } from "node:child_process";
import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { removeWorktree } from "../../../config/git.ts";
import { project } from "../../project.ts";

test("removing a temporary worktree keeps other missing worktrees registered", () => {
  const root = project();
  const git = (...args: string[]) => execFileSync("git", args, { cwd: root, stdio: "pipe" });
  git("init");
  git(
    "-c",
    "user.name=a",
    "-c",
    "user.email=a@example.org",
    "commit",
    "--allow-empty",
    "--no-gpg-sign",
    "-m",
    "a",
  );
  for (const name of ["temporary", "unmounted"]) {
    git("worktree", "add", "--detach", name);
    rmSync(join(root, name), { recursive: true });
  }

  removeWorktree(root, join(root, "temporary"));

  expect(readdirSync(join(root, ".git/worktrees"))).toEqual(["unmounted"]);
});
