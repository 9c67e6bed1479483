/** The wrapping of every command's errors and messages. */
import { PassThrough } from "node:stream";
import { afterEach, expect, test, vi } from "vitest";
import { promptForConsent } from "../../../cli/consent.ts";
import { runCommand } from "../../../cli/run-command.ts";
import { UserError } from "../../../lib/util/errors.ts";
import { registerSecrets } from "../../../lib/util/redact.ts";
import { withoutMarks } from "../../../lib/util/style.ts";

const words = (count: number) => Array(count).fill("word").join(" ");

afterEach(() => {
  vi.restoreAllMocks();
  process.exitCode = undefined;
});

/** Returns the lines that an action writes to standard error. */
async function linesOf(isTTY: boolean, action: () => Promise<unknown>): Promise<string[]> {
  const stream = Object.assign(new PassThrough(), { isTTY, getColorDepth: () => 1 });
  vi.spyOn(process, "stderr", "get").mockReturnValue(stream as never);
  await action();
  return withoutMarks(String(stream.read())).trimEnd().split("\n");
}

const failWith = (message: string) => () =>
  runCommand(() => Promise.reject(new UserError(message)));

test("a terminal gets an error broken between words, but not within a command", async () => {
  const lines = await linesOf(true, failWith(`${words(17)} run phoebe reboot w1 w2\nNext.`));
  expect(lines).toEqual([`${words(17)} run`, "  phoebe reboot w1 w2", "Next."]);
});

test("a pipe gets an error on one line", async () => {
  expect(await linesOf(false, failWith(words(30)))).toEqual([words(30)]);
});

test("a warning before a question is wrapped, and a secret at the break stays hidden", async () => {
  registerSecrets(["correct horse battery staple"]);
  const warnings = [`${words(15)} correct horse battery staple ${words(10)}`];
  const ask = promptForConsent("home", [], { yes: true });
  const lines = await linesOf(true, () => ask({ nodes: [], losses: [], warnings }));
  expect(lines.filter((line) => line.length > 96)).toEqual([]);
  expect(lines.join()).not.toMatch(/horse|staple/);
});
