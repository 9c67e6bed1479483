import { expect, test } from "vitest";
import { findNextOpening, windowSchema } from "../../../lib/config/maintenance.ts";

const saturday = { start: "30 1 * * 6", duration: "3h", timezone: "Europe/Paris" };

test.each([
  ["2026-01-03T00:29:59Z", "2026-01-03T00:30:00Z"],
  ["2026-01-03T00:30:00Z", undefined],
  ["2026-01-03T03:29:59Z", undefined],
  ["2026-01-03T03:30:00Z", "2026-01-10T00:30:00Z"],
  ["2026-07-01T00:00:00Z", "2026-07-03T23:30:00Z"],
])("at %s, the next opening is %s", (now, opening) => {
  const never = { ...saturday, start: "0 0 31 12 *" };
  expect(findNextOpening([never, saturday], Date.parse(now) / 1000)).toEqual(
    opening && new Date(opening),
  );
});

test("without windows, nothing waits", () => expect(findNextOpening([], 0)).toBeUndefined());

test.each([
  { start: "0 0 2 * * 6" },
  { start: "0 0 31 2 *" },
  { start: "@daily" },
  { start: "0 2 L * *" },
  { start: "0 2 * * 6#1" },
  { start: "0 2 * * 5-7" },
  { duration: "0h" },
  { duration: "3" },
  { timezone: "Paris" },
])("a window with %j is invalid", (fields) => {
  expect(windowSchema.safeParse({ ...saturday, ...fields }).success).toBe(false);
});

test.each(["7 7 7 7 0", "*/7 1-5 ? JAN,jul SAT", "0 2 * * mon-wed"])("%s is valid", (start) => {
  expect(windowSchema.safeParse({ ...saturday, start }).success).toBe(true);
});
