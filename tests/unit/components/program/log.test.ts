import { readFileSync } from "node:fs";
import { join } from "node:path";
import * as pulumi from "@pulumi/pulumi";
import { serializeProperties } from "@pulumi/pulumi/runtime/rpc.js";
import { execa } from "execa";
import { expect, onTestFinished, test, vi } from "vitest";
import {
  log,
  saveEnding,
  showLogRow,
  showPlanningStatus,
  showStatus,
  throwForPulumi,
} from "../../../../components/program/log.ts";
import { reportPlan } from "../../../../components/program/report.ts";
import { isPulumiInTerminal } from "../../../../lib/clients/pulumi-process.ts";
import { refusal } from "../../../../lib/rollout/model/finding.ts";
import { allowForRun } from "../../../../lib/rollout/stop/override-remedies.ts";
import { UserError } from "../../../../lib/util/errors.ts";
import { packageScript } from "../../../../lib/util/paths.ts";
import { registerSecrets } from "../../../../lib/util/redact.ts";
import { project } from "../../../support/project.ts";
import { planWith } from "../../rollout/plan/plans.ts";

vi.mock("../../../../lib/clients/pulumi-process.ts");

test("a refusal keeps its text when it fails a resource's input", async () => {
  const kubeconfig = Promise.reject(new UserError("Refused.")).catch(throwForPulumi);
  const error = await serializeProperties("provider", { kubeconfig }).catch((thrown) => thrown);
  expect(pulumi.RunError.isInstance(error)).toBe(true);
  expect(error.message).toBe("Refused.");
});

/** Makes this a run of `phoebe ci up`. Returns a function that reads what the job would publish. */
function startJob(): () => string {
  const file = join(project(), "up.txt");
  vi.stubEnv("PHOEBE_SAVE_ENDING", file);
  onTestFinished(() => void vi.unstubAllEnvs());
  return () => readFileSync(file, "utf8");
}

test("a job gets the program's error once, and then the ending, both without secrets", () => {
  const readEnding = startJob();
  registerSecrets(["correct-horse-battery"]);
  const fail = () => throwForPulumi(new UserError("Error: correct-horse-battery"));
  expect(fail).toThrow();
  expect(fail).toThrow();
  saveEnding("Summary: correct-horse-battery");
  expect(readEnding()).toBe("Error: (redacted)\n\nSummary: (redacted)\n");
});

test("a refusal in a job gives its name as a setting for the stack file", () => {
  startJob();
  const remedies = allowForRun(["downgrade/v1.14.2"], []);
  const plan = planWith({
    prevented: { refusals: [refusal("newer-version", "Newer", ...remedies)] },
  });
  expect(() => reportPlan(plan)).toThrow("phoebe:allow: [downgrade/v1.14.2]");
});

test.each<[string, (text: string) => void]>([
  ["a message", (text) => log("info", text)],
  ["a row's status", showStatus],
])("%s has no secrets", (_, show) => {
  // Without an engine, Pulumi's logger prints to the console.
  const print = vi.spyOn(console, "log").mockReturnValue();
  onTestFinished(() => print.mockRestore());
  registerSecrets(["correct-horse-battery"]);
  show("key: correct-horse-battery");
  expect(print.mock.calls.join()).toContain("key: (redacted)");
});

test("an unexpected error has no secrets, not even in its stack", () => {
  registerSecrets(["correct-horse-battery"]);
  const hidden = expect.stringContaining("key: (redacted)");
  expect(() => throwForPulumi(new Error("key: correct-horse-battery"))).toThrow(
    expect.objectContaining({ message: hidden, stack: hidden }),
  );
});

test("the summary has no secrets", async () => {
  const load = (path: string) => `(await import(${JSON.stringify(packageScript(path))}))`;
  const script = `
    ${load("lib/util/redact.ts")}.registerSecrets(["correct-horse-battery"]);
    ${load("components/program/log.ts")}.printNow("key: correct-horse-battery");`;
  const { stdout } = await execa(process.execPath, ["--input-type=module", "-e", script]);
  expect(stdout).toBe("key: (redacted)");
});

const words = (count: number) => Array(count).fill("word").join(" ");

test("a warning in a terminal is wrapped between words, with room for Pulumi's label", () => {
  vi.mocked(isPulumiInTerminal).mockReturnValueOnce(true);
  const print = vi.spyOn(console, "warn").mockReturnValue();
  onTestFinished(() => print.mockRestore());
  log("warn", words(19));
  expect(print.mock.calls.join()).toContain(`${words(17)}\n  ${words(2)}`);
});

test.each(["PHOEBE_ALLOW=a/b pulumi up", "phoebe remove-node w1 --lost"])(
  "an error in a terminal is wrapped before the command %s",
  (command) => {
    vi.mocked(isPulumiInTerminal).mockReturnValueOnce(true);
    const error = new UserError(`${words(13)} run ${command}.`);
    expect(() => throwForPulumi(error)).toThrow(`run\n  ${command}.`);
  },
);

test("a secret at the end of a wrapped line is redacted", () => {
  vi.mocked(isPulumiInTerminal).mockReturnValueOnce(true);
  registerSecrets(["staple horse battery"]);
  const error = new UserError(`${words(16)} staple horse battery`);
  expect(() => throwForPulumi(error)).toThrow("(redacted)");
});

test("an error in piped output is not wrapped", () => {
  expect(() => throwForPulumi(new UserError(words(40)))).toThrow(words(40));
});

test.each([
  ["between words", words(21), `${words(19)}\n    ${words(2)}`],
  ["after a word that is too long", `${"x".repeat(99)} word`, `${"x".repeat(99)}\n    word`],
])("a plan's row in a terminal is wrapped %s", (_, row, wrapped) => {
  vi.mocked(isPulumiInTerminal).mockReturnValueOnce(true);
  const print = vi.spyOn(console, "log").mockReturnValue();
  onTestFinished(() => print.mockRestore());
  log("info", row);
  expect(print.mock.calls.join()).toContain(wrapped);
});

test.each([true, false])("only a terminal gets the row of the log: %s", (isTerminal) => {
  vi.mocked(isPulumiInTerminal).mockReturnValueOnce(isTerminal);
  const print = vi.spyOn(console, "log").mockReturnValue();
  onTestFinished(() => print.mockRestore());
  showLogRow("latest");
  expect(print).toHaveBeenCalledTimes(isTerminal ? 1 : 0);
});

test("a wait of the plan also gets a row that says where to look", () => {
  vi.mocked(isPulumiInTerminal).mockReturnValueOnce(true);
  const print = vi.spyOn(console, "log").mockReturnValue();
  onTestFinished(() => print.mockRestore());
  showPlanningStatus("waiting for w1");
  expect(print.mock.calls.join()).toMatch(/waiting for w1.*in another terminal/);
});
