/** Helpers for benchmarks. Computers differ, so each figure is compared within the same run. */
import { cpSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll } from "vitest";
import { root } from "../e2e/lab.ts";
import { createInstalledProject } from "../support/installed-package.ts";

/** The environment in which a lab runs the project's `index.ts` directly, as users do. */
export const asUser = { PULUMI_LANGUAGE_NODEJS_RUN_PATH: "" };

/**
 * Returns the folder of a project that has the installed package and the stack `lab`. The project
 * exists while the calling file's benchmarks run.
 */
export function useInstalledProject(): string {
  const project = mkdtempSync(join(tmpdir(), "bench-"));
  beforeAll(async () => {
    await createInstalledProject(project);
    for (const path of ["Pulumi.lab.yaml", "stacks/lab", "apps"])
      cpSync(join(root, path), join(project, path), { recursive: true });
  });
  afterAll(() => rmSync(project, { recursive: true, force: true }));
  return project;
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

/** Returns each action's median seconds. They take turns, so that all run under the same load. */
export async function compare(
  rounds: number,
  actions: readonly (() => Promise<unknown>)[],
): Promise<number[]> {
  const series = actions.map((action) => ({ action, samples: [] as number[] }));
  for (let round = 0; round < rounds; round++) {
    for (const { action, samples } of series) samples.push(await measureSeconds(action));
  }
  return series.map(({ samples }) => median(samples));
}

/** Returns the median seconds of one action. */
export async function medianSeconds(
  rounds: number,
  action: () => Promise<unknown>,
): Promise<number> {
  const [seconds = 0] = await compare(rounds, [action]);
  return seconds;
}

/** Prints one row of the results. */
export const report = (label: string, figure: string) =>
  process.stdout.write(`${label.padEnd(60)}${figure}\n`);
