/** Vitest reporters that show a run's progress, and the time that its files took. */
import { join, relative } from "node:path";
import {
  DefaultReporter,
  type Reporter,
  type TestModule,
  type TestSpecification,
} from "vitest/node";

/** A run with more files than this does not list those that pass. */
const maxListedFiles = 30;

/**
 * Vitest's default reporter, which in a large run prints only failures, the progress and the
 * summary. A terminal has Vitest's live counters. A log gets a line for each tenth of the files.
 */
export class ProgressReporter extends DefaultReporter {
  #total = 0;
  #finished = 0;

  override onTestRunStart(specifications: readonly TestSpecification[]): void {
    this.#total = specifications.length;
    this.#finished = 0;
    if (this.#total > maxListedFiles) this.silent = "passed-only";
    super.onTestRunStart(specifications);
  }

  protected override printTestModule(file: TestModule): void {
    const isLargeRun = this.#total > maxListedFiles;
    if (!isLargeRun || file.state() === "failed") super.printTestModule(file);

    const tenths = (count: number) => Math.floor((10 * count) / this.#total);
    this.#finished++;
    if (isLargeRun && !this.isTTY && tenths(this.#finished) > tenths(this.#finished - 1))
      this.log(` ${this.#finished} of ${this.#total} files done`);
  }
}

/** Enough for every end-to-end file. The other tiers have hundreds. */
const shownFiles = 20;

function secondsOf(file: TestModule): number {
  const { setupDuration, collectDuration, duration } = file.diagnostic();
  return (setupDuration + collectDuration + duration) / 1000;
}

const row = (seconds: number, text: string) => `${seconds.toFixed().padStart(6)} s  ${text}`;

/** Lists the files, the slowest first. Files run in parallel, so the sum exceeds the run's time. */
export const durationReporter: Reporter = {
  onTestRunEnd(testModules) {
    if (testModules.length < 2) return;
    const files = testModules.toSorted((a, b) => secondsOf(b) - secondsOf(a));
    const rows = files
      .slice(0, shownFiles)
      .map((file) =>
        row(secondsOf(file), relative(join(import.meta.dirname, ".."), file.moduleId)),
      );
    const others = files.slice(shownFiles).map(secondsOf);
    const sum = others.reduce((total, seconds) => total + seconds, 0);
    if (others.length > 0) rows.push(row(sum, `${others.length} other files`));
    console.log(["Time per file:", ...rows].join("\n"));
  },
};
