import { expect, test } from "vitest";
import { ClusterClock } from "../../../lib/clients/kubernetes/cluster-clock.ts";

/** Returns the clock's error after answers that were under way for these seconds. */
function errorAfter(localError: number, delays: number[], header?: string): number {
  let now = 1_000_000.5;
  const clock = new ClusterClock({ now: () => now + localError });
  for (const delay of delays) {
    const correct = clock.startReading();
    const date = header ?? new Date(now * 1000).toUTCString();
    now += delay;
    correct(date);
  }
  return clock.now() - now;
}

test.each([
  ["keeps a time that is right", 0, [0, 8], 0],
  ["corrects a time that is ahead", 30, [0], -0.5],
  ["corrects a time that is behind", -30, [0], -0.5],
  ["is behind, and not ahead, after only a slow answer", 30, [8], -8.5],
  ["catches up at a faster answer", 30, [8, 0], -0.5],
  ["is not set back by a slower answer", 30, [0, 8], -0.5],
])("the cluster's clock %s", (_, localError, delays, expected) => {
  expect(errorAfter(localError, delays)).toBe(expected);
});

test("the cluster's clock ignores an answer without a date", () => {
  expect(errorAfter(30, [0], "")).toBe(30);
});
