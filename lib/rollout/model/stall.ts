/** Tells the problems that make progress from those that do not. A changed message is no progress. */

/** A problem that is being waited for. */
export interface Awaited {
  /** The same in every reading. */
  readonly id: string;
  /** How long it may go without progress. */
  readonly waitSeconds: number;
  /** How many replicas or placement groups are affected. A new maximum is a new problem. */
  readonly count?: number;
  /** The work that is left, in any unit. The default is `count`. */
  readonly remaining?: number;
  /** How much data there is, in the unit of `remaining`, if deleting data also leaves less work. */
  readonly total?: number;
}

type Work = Pick<Awaited, "remaining" | "total">;

/**
 * Whether work has been done between two readings. Deleting an object that lacks a copy also leaves
 * less work, but lowers the total by all the object's copies, which are at least twice as many.
 */
export function hasProgressed(earlier: Work, later: Work): boolean {
  const deleted = Math.max(0, (earlier.total ?? 0) - (later.total ?? 0));
  return (earlier.remaining ?? 0) - (later.remaining ?? 0) > deleted / 2;
}

/** What the readings so far say about a problem. It is `new` until its first `waitSeconds` end. */
export type Trend = "new" | "recovering" | "stalled";

/**
 * Returns a function that takes each reading's problems, and returns their trends by ID. A problem
 * has stalled if no less work is left than `waitSeconds` ago. Successive readings are not compared,
 * because the work that is left also varies with what the cluster's users write and delete.
 * Its `stallsAt` returns when the first problem will have stalled, unless it makes progress.
 */
export function trendTracker() {
  let marks = new Map<string, Work & { at: number; peak: number; trend: Trend }>();
  let stallsAt = Infinity;
  const trendsOf = (problems: readonly Awaited[], now: number): ReadonlyMap<string, Trend> => {
    const next = ({ id, waitSeconds, count = 0, remaining = count, total }: Awaited) => {
      const last = marks.get(id);
      const mark =
        last && count <= last.peak
          ? last
          : { at: now, peak: count, remaining, total, trend: "new" as const };
      if (now - mark.at < waitSeconds) return mark;
      return hasProgressed(mark, { remaining, total })
        ? { ...mark, at: now, remaining, total, trend: "recovering" as const }
        : { ...mark, trend: "stalled" as const };
    };
    marks = new Map(problems.map((problem) => [problem.id, next(problem)]));
    const limitOf = ({ id, waitSeconds }: Awaited) => (marks.get(id)?.at ?? now) + waitSeconds;
    stallsAt = Math.min(...problems.map(limitOf));
    return new Map([...marks].map(([id, { trend }]) => [id, trend]));
  };
  return Object.assign(trendsOf, { stallsAt: () => stallsAt });
}
