/** The CLI's start-up time, relative to that of Node.js itself. */
import { execFileSync } from "node:child_process";
import { expect, test } from "vitest";

const rounds = 31;

function measureMs(args: readonly string[]): number {
  const start = performance.now();
  execFileSync(process.execPath, args);
  return performance.now() - start;
}

const median = (times: number[]) => times.toSorted((a, b) => a - b)[(rounds - 1) / 2] as number;

test("phoebe --help takes at most 3 times a bare Node.js start", () => {
  // Alternating the two exposes both to the same load.
  const samples = Array.from({ length: rounds }, () => ({
    bare: measureMs(["--eval", ""]),
    help: measureMs(["cli/phoebe.mjs", "--help"]),
  }));
  const bare = median(samples.map((sample) => sample.bare));
  const help = median(samples.map((sample) => sample.help));

  const figure = `${help.toFixed(0)} ms, ${(help / bare).toFixed(2)} times a bare Node.js start`;
  process.stdout.write(`${"phoebe --help".padEnd(60)}${figure}\n`);
  expect(help / bare).toBeLessThanOrEqual(3);
});
