/** Applied commits that the default branch has lost, or has yet to get. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterEach, expect, test, vi } from "vitest";
import { Checkout } from "../../../../lib/operations/team/applied.ts";
import { git, project } from "../../../support/project.ts";

afterEach(() => void vi.unstubAllEnvs());

const open = (root: string) => new Checkout(root, { all: ["a.yaml"], patches: [] }, "key");

function commit(root: string, text: string, file = "a.yaml"): void {
  writeFileSync(join(root, file), text);
  git(root, "add", ".");
  git(root, "commit", "--message=Edit");
}

function repository(): string {
  const root = project();
  git(root, "init", "--initial-branch=main");
  commit(root, "x: 1\n");
  return root;
}

test("a runner does not undo the commit that a force push has removed", () => {
  const origin = repository();
  const runner = join(project(), "runner");
  git(origin, "clone", `file://${origin}`, runner);
  const first = open(runner).record(undefined, "ci").record;
  const checkOut = () => {
    git(runner, "fetch");
    git(runner, "checkout", "-B", "main", "origin/main");
  };
  commit(origin, "x: 2\n");
  checkOut();
  const { record } = open(runner).record(first, "ci");
  git(origin, "reset", "--hard", "HEAD^");
  commit(origin, "text", "README.md");
  checkOut();
  expect(open(runner).findUndone(record)).toMatchObject([{ check: "behind-checkout" }]);
});

test.each([
  ["picked", ["checkout main", "cherry-pick topic"]],
  ["rebased", ["rebase main", "checkout main", "merge topic"]],
  ["merged", ["checkout main", "merge --no-edit topic"]],
])("its author may drop a commit that was %s", (_, commands) => {
  const root = repository();
  git(root, "branch", "topic");
  commit(root, "text", "README.md");
  const first = open(root).record(undefined, "ada").record;
  git(root, "checkout", "topic");
  commit(root, "x: 2\n");
  for (const command of commands) git(root, ...command.split(" "));
  const { record } = open(root).record(first, "ada");
  git(root, "branch", "-D", "topic");
  git(root, "reset", "--hard", "HEAD^");
  expect(open(root).findUndone(record)).toEqual([]);
});

test("a later commit on the default branch does not replace a hotfix that it lacks", () => {
  const root = repository();
  const first = open(root).record(undefined, "ada").record;
  git(root, "checkout", "-b", "hotfix");
  commit(root, "x: 2\n");
  const { record } = open(root).record(first, "ada");
  git(root, "checkout", "main");
  vi.stubEnv("GIT_COMMITTER_DATE", `${Math.floor(Date.now() / 1000) + 3600} +0000`);
  commit(root, "x: 3\n");
  expect(open(root).findUndone(record)).toMatchObject([{ check: "behind-checkout" }]);
});
