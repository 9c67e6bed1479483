import { expect, test } from "vitest";
import { trendTracker } from "../../../../lib/rollout/model/stall.ts";

/** The trend after readings that are 100 seconds apart, each with a count and the remaining work. */
function trendAfter(readings: readonly (readonly [number, number])[]) {
  const trendsOf = trendTracker();
  return readings
    .map(([count, remaining], index) =>
      trendsOf([{ id: "a", waitSeconds: 200, count, remaining }], index * 100),
    )
    .at(-1)
    ?.get("a");
}

// biome-ignore format: a table
test.each([
  ["work that shrinks", "recovering", [[4, 90], [4, 80], [4, 70]]],
  ["work that only varies", "stalled", [[4, 90], [4, 89], [4, 91]]],
  ["a recovery that has stopped", "stalled", [[4, 90], [4, 80], [4, 70], [4, 70], [4, 70]]],
  ["a new failure", "new", [[4, 90], [4, 90], [9, 900]]],
  ["a count that flaps", "stalled", [[5, 90], [4, 90], [5, 90]]],
] as const)("%s is %s", (_, trend, readings) => {
  expect(trendAfter(readings)).toBe(trend);
});
