/** Helpers for benchmarks. Computers differ, so each figure is compared within the same run. */
import { join } from "node:path";
import { execa } from "execa";
import { root } from "../e2e/lab.ts";

/** The environment in which a lab runs the built npm package, as users do. */
export const fromPackage = { LAB_PROGRAM: join(root, "dist/lab/program.js") };

/** Builds the package that `fromPackage` refers to. */
export async function buildPackage(): Promise<void> {
  await execa(process.execPath, ["scripts/build.ts"], { cwd: root });
}

/** Returns how long an action took, in seconds of wall-clock time. */
export async function measureSeconds(action: () => Promise<unknown>): Promise<number> {
  const start = performance.now();
  await action();
  return (performance.now() - start) / 1000;
}

/** Returns the median of an odd number of samples. */
export const median = (samples: readonly number[]) =>
  samples.toSorted((a, b) => a - b)[Math.floor(samples.length / 2)] as number;

/** Prints one row of the results. */
export const report = (label: string, figure: string) =>
  process.stdout.write(`${label.padEnd(60)}${figure}\n`);
