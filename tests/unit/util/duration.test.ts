import { expect, test } from "vitest";
import { parseDuration } from "../../../lib/util/duration.ts";

test.each([
  ["0s", 0],
  ["500ms", 1],
  ["1h30m10s", 5410],
  ["1.5h", 5400],
  ["90d", 7_776_000],
])("%s lasts %i seconds", (text, seconds) => {
  expect(parseDuration(text)).toBe(seconds);
});

test.each(["", "12", "h", "-5m", "5 m", "5M", "1h30", "5mins"])("%j is not a duration", (text) => {
  expect(parseDuration(text)).toBeUndefined();
});
