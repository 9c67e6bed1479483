/**
 * The windows of `phoebe:maintenance`. They have the shape and the meaning of tuppr's.
 *
 * @see https://github.com/home-operations/tuppr/blob/main/internal/controller/maintenance/window.go
 */
import { Cron } from "croner";
import { z } from "zod";
import { durationPattern, parseDuration } from "../util/duration.ts";

/** @throws If the expression or the time zone is invalid. */
const nextStartOf = ({ start, timezone }: Record<"start" | "timezone", string>, after: Date) =>
  new Cron(start, { timezone, mode: "5-part" }).nextRun(after);

function everStarts(start: string, timezone: string): boolean {
  try {
    // The library would also take a date, or a nickname that CI systems do not know.
    return /^\S+( +\S+){4}$/.test(start) && nextStartOf({ start, timezone }, new Date()) !== null;
  } catch {
    return false;
  }
}

/** The library also knows `L`, `W`, `#` and 7 for Sunday. tuppr and GitHub's schedules do not. */
const isStandard = (start: string) =>
  /^[\d *?,/-]*$/.test(start.replace(/\b[a-z]{3}\b/gi, "")) && !/(?<!\/)\b7\b\S*$/.test(start);

const cronError = 'expected a cron expression with five fields, such as "0 2 * * 6"';
const durationError = "expected a duration such as 4h or 2h30m";

/** One entry of `windows`. */
export const windowSchema = z.strictObject(
  {
    start: z
      .string({ error: cronError })
      .refine((start) => everStarts(start, "UTC"), { error: cronError })
      .refine(isStandard, { error: "expected standard cron: no L, W or #, and 0 for Sunday" })
      .describe("When the window opens, as a cron expression with five fields."),
    duration: z
      .string({ error: durationError })
      .refine((text) => durationPattern.test(text) && parseDuration(text), { error: durationError })
      .describe("How long the window stays open, such as `4h` or `2h30m`."),
    timezone: z
      .string()
      .refine((timezone) => timezone !== "" && everStarts("0 0 * * *", timezone), {
        error: "expected a time zone such as Europe/Paris",
      })
      .default("UTC")
      .describe("The time zone of `start`, such as `Europe/Paris`."),
  },
  { error: "expected a mapping with start and duration" },
);

export type MaintenanceWindow = z.output<typeof windowSchema>;

export const maintenanceSchema = z.strictObject(
  {
    windows: z
      .array(windowSchema, { error: "expected a list of windows" })
      .describe("The windows. With an empty list, a disruption may begin at any time."),
  },
  { error: "expected a mapping with windows" },
);

/**
 * Returns when the next window opens. Undefined if a window is open, or if there are none.
 *
 * @param now - Seconds since the Unix epoch.
 */
export function findNextOpening(
  windows: readonly MaintenanceWindow[],
  now: number,
): Date | undefined {
  // A window is open if it has started within its duration.
  const starts = windows.map((window) => {
    const after = new Date((now - (parseDuration(window.duration) ?? 0)) * 1000);
    return Number(nextStartOf(window, after));
  });
  const first = Math.min(...starts);
  return windows.length > 0 && first > now * 1000 ? new Date(first) : undefined;
}
