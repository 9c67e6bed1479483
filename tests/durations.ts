/** A Vitest reporter that ends a run with the time that its files took. */
import { relative } from "node:path";
import type { Reporter, TestModule } from "vitest/node";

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
      .map((file) => row(secondsOf(file), relative(import.meta.dirname, file.moduleId)));
    const others = files.slice(shownFiles).map(secondsOf);
    const sum = others.reduce((total, seconds) => total + seconds, 0);
    if (others.length > 0) rows.push(row(sum, `${others.length} other files`));
    console.log(["Time per file:", ...rows].join("\n"));
  },
};
