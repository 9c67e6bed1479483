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
  let marks = new Map<string, { at: number; peak: number; remaining: number; trend: Trend }>();
  let stallsAt = Infinity;
  const trendsOf = (problems: readonly Awaited[], now: number): ReadonlyMap<string, Trend> => {
    const next = ({ id, waitSeconds, count = 0, remaining = count }: Awaited) => {
      const last = marks.get(id);
      const mark =
        last && count <= last.peak
          ? last
          : { at: now, peak: count, remaining, trend: "new" as const };
      if (now - mark.at < waitSeconds) return mark;
      return remaining < mark.remaining
        ? { ...mark, at: now, remaining, trend: "recovering" as const }
        : { ...mark, trend: "stalled" as const };
    };
    marks = new Map(problems.map((problem) => [problem.id, next(problem)]));
    const limitOf = ({ id, waitSeconds }: Awaited) => (marks.get(id)?.at ?? now) + waitSeconds;
    stallsAt = Math.min(...problems.map(limitOf));
    return new Map([...marks].map(([id, { trend }]) => [id, trend]));
  };
  return Object.assign(trendsOf, { stallsAt: () => stallsAt });
}
