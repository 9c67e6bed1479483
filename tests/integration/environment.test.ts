/** The tests' environment, tried in `.ci/hostile-shell`. */
import { resolve } from "node:path";
import { execa } from "execa";
import { describe, expect, test } from "vitest";
import { project } from "../support/project.ts";

/** Runs a script, which may fail, from a Node.js program that begins with `preamble`. */
function runInHostileShell(script: string, preamble = "") {
  const program = `${preamble}; require("child_process").spawnSync("sh", ["-c", process.argv[1]])`;
  const args = ["node", "--eval", program, script];
  return execa(resolve(".ci/hostile-shell"), args, { cwd: project(), reject: false });
}

describe.each([
  "git init && git config user.name test",
  "kubectl get --raw /version --request-timeout=1s",
  "talosctl config add other",
  'mkdir -p "$PULUMI_HOME/workspaces"',
])("%s", (script) => {
  test("changes the operator's files, which fails the run", async () => {
    expect((await runInHostileShell(script)).exitCode).toBe(1);
  });

  test("leaves those files alone in the tests' environment", async () => {
    const module = JSON.stringify(resolve("tests/support/environment.ts"));
    const result = await runInHostileShell(script, `require(${module}).useTestEnvironment()`);
    expect(result).toMatchObject({ exitCode: 0, stderr: "" });
  });
});

test("the hostile shell passes a command's failure on", async () => {
  expect((await runInHostileShell("", "process.exit(7)")).exitCode).toBe(7);
});
