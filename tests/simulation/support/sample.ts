/** The tests that play many scenarios play only a sample by default, to keep `npm test` short. */
const { CI, TEST_IN_CI, npm_lifecycle_event: script } = process.env;

/** Whether every scenario is played. */
export const isFullRun = Boolean(CI || TEST_IN_CI) || script === "test:coverage";

/** Scales a number of generated scenarios in a full run down to this run. */
export const sampled = (count: number) => (isFullRun ? count : count / 10);

/** Whether this run plays a list's scenario. A sample has one in `interval`. */
export const isPlayed = (index: number, interval: number) =>
  isFullRun || script === "test:mutation" || index % interval === 0;

/** Selects the scenarios of a list that this run plays. */
export const sampleOf = <T>(scenarios: readonly T[], interval: number) =>
  scenarios.filter((_, index) => isPlayed(index, interval));

/**
 * Joins each row of one table with each row of another. A sample has every second pair, and still
 * has every row of both tables.
 */
export const pairsOf = <const A extends readonly unknown[], const B extends readonly unknown[]>(
  first: readonly A[],
  second: readonly B[],
) =>
  first.flatMap((a, offset) =>
    second.filter((_, index) => isPlayed(offset + index, 2)).map((b): [...A, ...B] => [...a, ...b]),
  );
