/**
 * The windows of `phoebe:maintenance`. They have the shape and the meaning of tuppr's.
 *
 * @see https://github.com/home-operations/tuppr/blob/main/internal/controller/maintenance/window.go
 */
import { Cron } from "croner";
import { z } from "zod";
import { durationPattern, parseDuration } from "../util/duration.ts";

/** The lowest and the highest value of each field. */
const bounds = [
  [0, 59],
  [0, 23],
  [1, 31],
  [1, 12],
  [0, 6],
] as const;
const months = "jan feb mar apr may jun jul aug sep oct nov dec".split(" ");
const weekdays = "sun mon tue wed thu fri sat".split(" ");

/** Lists the values of one part of a field, such as `22-2` or `5/15`. Empty if it is invalid. */
function valuesOf(part: string, index: number): number[] {
  const [min, max] = bounds[index] ?? [0, 0];
  const names = index === 3 ? months : index === 4 ? weekdays : [];
  const numberOf = (text: string) =>
    names.includes(text) ? names.indexOf(text) + min : Number(text);
  const [, from, to, step] = /^(\d+|[a-z]+)(?:-(\d+|[a-z]+))?(?:\/([1-9]\d*))?$/.exec(part) ?? [];
  if (!from) return [];
  // Sunday is both 0 and 7.
  const limit = index === 4 ? 7 : max;
  const first = numberOf(from);
  const last = to ? numberOf(to) : step ? limit : first;
  if (![first, last].every((value) => value >= min && value <= limit)) return [];
  const size = max - min + 1;
  const length = last - first + 1 + (last < first ? size : 0);
  return Array.from({ length }, (_, offset) => min + ((first - min + offset) % size)).filter(
    (_, offset) => offset % Number(step ?? 1) === 0,
  );
}

/**
 * Returns the fields of a cron expression in a form that every cron knows. tuppr also takes `?`, 7
 * for Sunday, a range that wraps around, and a step without a range.
 *
 * @throws {RangeError} If a field is invalid.
 */
function portableFieldsOf(start: string): string[] {
  const portable = (part: string, index: number) => {
    if (/^[*?](\/\d+)?$/.test(part)) return part.replace("?", "*");
    const values = valuesOf(part, index);
    if (values.length === 0) throw new RangeError(`${part} is invalid`);
    return values.join();
  };
  return start
    .toLowerCase()
    .split(/ +/)
    .map((field, index) =>
      field
        .split(",")
        .map((part) => portable(part, index))
        .join(),
    );
}

/**
 * Returns an expression for a scheduler that fires on every start of a window. A standard cron takes
 * a day that matches either day field, so the result keeps only the day of the week.
 */
export function scheduleOf({ start }: Pick<MaintenanceWindow, "start">): string {
  const fields = portableFieldsOf(start);
  return fields.with(2, fields[4] === "*" ? String(fields[2]) : "*").join(" ");
}

/**
 * As in tuppr, a day has to match both day fields: `0 2 1-7 * 6` is a month's first Saturday.
 *
 * @throws If the expression or the time zone is invalid.
 */
function nextStartOf({ start, timezone }: Record<"start" | "timezone", string>, after: Date) {
  const options = { timezone, mode: "5-part", domAndDow: true } as const;
  return new Cron(portableFieldsOf(start).join(" "), options).nextRun(after);
}

function everStarts(start: string, timezone: string): boolean {
  try {
    return /^\S+( +\S+){4}$/.test(start) && nextStartOf({ start, timezone }, new Date()) !== null;
  } catch {
    return false;
  }
}

const cronError =
  'expected a cron expression with five fields and without L, W or #, such as "0 2 * * 6"';
const durationError = "expected a duration such as 4h or 2h30m";

/** One entry of `windows`. */
export const windowSchema = z.strictObject(
  {
    start: z
      .string({ error: cronError })
      .refine((start) => everStarts(start, "UTC"), { error: cronError })
      .describe(
        "When the window opens, as a cron expression with five fields. A day has to match both " +
          "day fields, so `0 2 1-7 * 6` is the first Saturday of a month.",
      ),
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

/** For example `2027-03-06 02:00 UTC`. */
export const formatOpening = (opening: Date) =>
  `${opening.toISOString().slice(0, 16).replace("T", " ")} UTC`;
