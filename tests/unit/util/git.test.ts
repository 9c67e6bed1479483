import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { removeWorktree } from "../../../lib/util/git.ts";
import { git, project } from "../../project.ts";

test("removing a temporary worktree keeps other missing worktrees registered", () => {
  const root = project();
  git(root, "init");
  git(root, "commit", "--allow-empty", "--message=first");
  for (const name of ["temporary", "unmounted"]) {
    git(root, "worktree", "add", "--detach", name);
    rmSync(join(root, name), { recursive: true });
  }

  removeWorktree(root, join(root, "temporary"));

  expect(readdirSync(join(root, ".git/worktrees"))).toEqual(["unmounted"]);
});
