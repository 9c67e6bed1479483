/**
 * A lab makes Pulumi's language host start its launcher, lab/run-program, because the user's
 * program may create real machines. The preloaded check-nodejs.mjs exits if another script starts.
 */
import { join } from "node:path";
import { execa } from "execa";
import { expect, test } from "vitest";
import { packageRoot } from "../../../lib/util/paths.ts";
import { project } from "../../project.ts";

test.each([
  ["runs the lab's launcher succeeds", "lab/run-program.js", "ran"],
  ["ignores the lab's launcher is stopped", "cmd/run.js", "would run the project's own program"],
])("a language host that %s", async (_, script, expected) => {
  const cwd = project({ [script]: 'console.log("ran")' });
  const env = { PULUMI_LANGUAGE_NODEJS_RUN_PATH: join(cwd, "lab/run-program.js") };
  const args = [`--import=${packageRoot}/lib/util/check-nodejs.mjs`, script, "--monitor", "a", "."];
  const { all, failed } = await execa(process.execPath, args, {
    cwd,
    env,
    all: true,
    reject: false,
  });
  expect(all).toContain(expected);
  expect(failed).toBe(expected !== "ran");
});
