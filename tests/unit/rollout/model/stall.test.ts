import { expect, test } from "vitest";
import { hasProgressed, trendTracker } from "../../../../lib/rollout/model/stall.ts";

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

// Deleting 10 objects that each lack one of two copies lowers `remaining` by 10, and `total` by 20.
test.each([
  ["deletions alone are not progress", { remaining: 90, total: 980 }, false],
  ["one recovered copy beside deletions is progress", { remaining: 89, total: 980 }, true],
  ["new data is not progress", { remaining: 100, total: 1020 }, false],
])("%s", (_, later, expected) => {
  expect(hasProgressed({ remaining: 100, total: 1000 }, later)).toBe(expected);
});
