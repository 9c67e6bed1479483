/** The tests that play many scenarios play only a sample by default, to keep `npm test` short. */
const { CI, TEST_IN_CI, npm_lifecycle_event: script } = process.env;

/** Whether every scenario is played. */
export const isFullRun = Boolean(CI || TEST_IN_CI) || script === "test:coverage";

/** One in this many scenarios is played. */
export const sampleInterval = isFullRun ? 1 : 10;

/** Scales a number of scenarios in a full run down to this run. */
export const sampled = (count: number) => count / sampleInterval;

/** Selects the scenarios of a list that this run plays. */
export const sampleOf = <T>(scenarios: readonly T[]) =>
  scenarios.filter((_, index) => index % sampleInterval === 0);
