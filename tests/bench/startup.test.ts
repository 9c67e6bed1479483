/** The CLI's start-up time, relative to that of Node.js itself. */
import { execFileSync } from "node:child_process";
import { expect, test } from "vitest";
import { median, report } from "./measure.ts";

const rounds = 31;

function measureMs(args: readonly string[]): number {
  const start = performance.now();
  execFileSync(process.execPath, args);
  return performance.now() - start;
}

test("phoebe --help takes at most 3 times a bare Node.js start", () => {
  // Alternating the two exposes both to the same load.
  const samples = Array.from({ length: rounds }, () => ({
    bare: measureMs(["--eval", ""]),
    help: measureMs(["cli/phoebe.mjs", "--help"]),
  }));
  const bare = median(samples.map((sample) => sample.bare));
  const help = median(samples.map((sample) => sample.help));

  const figure = `${help.toFixed(0)} ms, ${(help / bare).toFixed(2)} times a bare Node.js start`;
  report("phoebe --help", figure);
  expect(help / bare).toBeLessThanOrEqual(3);
});
