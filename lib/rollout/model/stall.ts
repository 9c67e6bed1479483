/**
 * Tracks whether the problems in a wait are making progress. Only the amount of remaining work
 * counts: a changed message is not progress.
 */

/** A problem that is being waited for. */
export interface Awaited {
  /** Identifies the problem across observations. */
  readonly id: string;
  /** How long the problem may go without progress. */
  readonly waitSeconds: number;
  /** How many replicas or placement groups are affected. A new maximum restarts the tracking. */
  readonly count?: number;
  /** The work that is left, in any unit. The default is `count`. */
  readonly remaining?: number;
  /** The total amount of data, in the unit of `remaining`. Set if deletions lower `remaining`. */
  readonly total?: number;
}

type Work = Pick<Awaited, "remaining" | "total">;

/**
 * Whether work has been done between two observations. Deleting an object that lacks a copy also
 * lowers `remaining`, but is not progress. Such a deletion lowers `total` by all of the object's
 * copies, which is at least twice as much, so half of the drop in `total` is discounted.
 */
export function hasProgressed(earlier: Work, later: Work): boolean {
  const deleted = Math.max(0, (earlier.total ?? 0) - (later.total ?? 0));
  return (earlier.remaining ?? 0) - (later.remaining ?? 0) > deleted / 2;
}

/**
 * Whether a problem makes progress. A problem is `new` until its first `waitSeconds` have passed.
 */
export type Trend = "new" | "recovering" | "stalled";

/**
 * Returns a function that takes the problems of each observation, and returns their trends by ID. A
 * problem has stalled if no less work is left than `waitSeconds` ago. Successive observations are
 * not compared, because the remaining work also varies with what the cluster's users write and
 * delete.
 *
 * The function's `stallsAt` method returns the time at which the first problem will have stalled,
 * unless it makes progress.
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
