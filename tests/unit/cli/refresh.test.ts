/** A refresh has to run the program, because the node in the stored kubeconfig may be down. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { refreshCommandLine } from "../../../lib/util/command-line.ts";
import { packageRoot } from "../../../lib/util/paths.ts";
import { cliProject } from "./phoebe.ts";

/** Hands over a plan, as the program of a cluster does. */
const program = `
  import { findFrontEnd } from "${packageRoot}/lib/clients/pulumi-process.ts";
  import { writeShownPlan } from "${packageRoot}/lib/operations/front-end.ts";
  const plan = { text: "", verdict: [], releases: [], hasReadCluster: false };
  writeShownPlan(process.cwd(), findFrontEnd(), plan);`;

test.each([
  ["preview --refresh", ["preview"]],
  ["up --refresh --yes", ["preview", "up"]],
])("phoebe %s lets each of Pulumi's refreshes run the program", async (command, expected) => {
  const preview = `if [ "$1" = preview ]; then "${process.execPath}" program.mjs; fi`;
  const pulumi = `if [ "$1" = stack ]; then echo "{}"; else echo "$@" >>calls; ${preview}; fi`;
  const { root, run } = cliProject({ "program.mjs": program }, { pulumi });
  await run(...command.split(" "), "--stack", "home");
  const calls = readFileSync(join(root, "calls"), "utf8");
  expect(calls.match(/^\w+(?= .*--refresh --run-program)/gm), calls).toEqual(expected);
});

test.each([
  [{}, "pulumi up --refresh --run-program"],
  [{ subcommand: "restore", stack: "home" }, "pulumi up --stack home --refresh --run-program"],
  [{ subcommand: "preview", stack: "home" }, "phoebe up --stack home --refresh"],
])("after the command %j, the advised refresh is %s", (invocation, expected) => {
  vi.stubEnv("PHOEBE_INVOCATION", JSON.stringify(invocation));
  onTestFinished(() => void vi.unstubAllEnvs());
  expect(refreshCommandLine()).toBe(expected);
});
