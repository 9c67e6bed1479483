/** The start-up time of the installed command and of a step, beside that of Node.js itself. */
import { execa } from "execa";
import { expect, test } from "vitest";
import { commandIn } from "../support/installed-package.ts";
import { compare, report, useInstalledProject } from "./measure.ts";

const project = useInstalledProject();

const node = (args: readonly string[], input?: string) =>
  execa(process.execPath, args, { cwd: project, input, reject: false });

/** Starts a step, which loads the code of the rollout, and then fails at its empty request. */
async function startStep(): Promise<void> {
  const request = JSON.stringify({ kind: "rollout", secrets: [] });
  const { stderr } = await node(["--eval", 'import("phoebe/step")'], request);
  expect(stderr).toContain("it has no format version");
}

const phoebe = async (...args: string[]) =>
  expect((await node([commandIn(project), ...args])).exitCode).toBe(0);

test("the start of a command and of a step", async () => {
  const starts = {
    "Node.js with an empty program": () => node(["--eval", ""]),
    "phoebe --help": () => phoebe("--help"),
    "phoebe ci report": () => phoebe("ci", "report", "results"),
    "a step, until it has loaded its code": startStep,
  };
  const seconds = await compare(21, Object.values(starts));
  for (const [index, label] of Object.keys(starts).entries())
    report(label, `${seconds[index]?.toFixed(2)} s`);
});
