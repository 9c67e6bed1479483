import { expect, test } from "vitest";
import { findNextOpening, scheduleOf, windowSchema } from "../../../lib/config/maintenance.ts";
import { parseYaml } from "../../../lib/util/yaml.ts";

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
  { start: "0 2 * * 8" },
  { start: "0 24-2 * * *" },
  { start: "0 2 * * jan" },
  { start: "0 2 * * 1," },
  { duration: "0h" },
  { duration: "3" },
  { timezone: "Paris" },
])("a window with %j is invalid", (fields) => {
  expect(windowSchema.safeParse({ ...saturday, ...fields }).success).toBe(false);
});

test.each(["7 7 7 7 0", "*/7 1-5 ? JAN,jul SAT", "0 2 * * mon-wed"])("%s is valid", (start) => {
  expect(windowSchema.safeParse({ ...saturday, start }).success).toBe(true);
});

test.each([
  ["0 2 1-7 * 6", ["03-06", "04-03", "05-01"], "0 2 * * 6"],
  ["0 2 1,15 * ?", ["03-01", "03-15", "04-01"], "0 2 1,15 * *"],
  ["0 2 * * 7", ["03-07", "03-14", "03-21"], "0 2 * * 0"],
  ["0 2 * * 6-7", ["03-06", "03-07", "03-13"], "0 2 * * 6,0"],
  ["0 2 * * SAT-Mon", ["03-01", "03-06", "03-07"], "0 2 * * 6,0,1"],
  ["0 2 20/10 dec-mar *", ["03-20", "03-30", "12-20"], "0 2 20,30 12,1,2,3 *"],
])("from March 2027, %s opens on %j, and a scheduler gets %s", (start, days, schedule) => {
  const windows = [windowSchema.parse({ start, duration: "1h" })];
  let now = Date.parse("2027-03-01") / 1000;
  const openings = days.map(() => {
    const opening = findNextOpening(windows, now) as Date;
    now = Number(opening) / 1000 + 3600;
    return opening.toISOString().slice(5, 10);
  });
  expect(openings).toEqual(days);
  expect(scheduleOf({ start })).toBe(schedule);
});

test.each([
  "windows:\n  - start: */30 2 * * 6\n    duration: 1h",
  "windows:\n  - { start: */30 2 * * 6, duration: 1h }",
  "windows:\n  - start: * 2 * * 6",
])("a start that YAML takes for an alias gets its cause: %j", (text) => {
  expect(() => parseYaml("Pulumi.home.yaml", text)).toThrow(/line 2.*alias. Put it in quotes/);
});
