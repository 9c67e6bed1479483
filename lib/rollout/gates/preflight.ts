/** Stops a run before its first healthy node changes, with all that the user has to decide. */

import { RetryableError } from "../../util/errors.ts";
import { adviseAllowing, listStops } from "../format/stops.ts";
import type { ReadContext } from "../model/context.ts";
import type { PreflightScope } from "../model/plan.ts";
import { trendTracker } from "../model/stall.ts";
import { attempt, orUnknown, RolloutError, runbook, waitFor } from "../model/wait.ts";
import { anyApiServer, listNodes } from "../observe/kubernetes.ts";
import { readForecast } from "./forecast.ts";
import { cordonAdvice } from "./storage.ts";

/** One lost request must not let a run begin that is bound to stop midway. */
const maxFailedReads = 3;

/**
 * Waits until each stop has cleared, makes progress, or has stalled. What may be recovering is left
 * to its gate, and so is everything if Kubernetes does not answer.
 *
 * @throws {RolloutError} Lists the stops that have stalled, and their names.
 */
export async function assertNoStops(context: ReadContext, scope: PreflightScope): Promise<void> {
  const trendsOf = trendTracker();
  const deadline = context.clock.now() + 2 * context.overrides.storageTimeoutSeconds;
  let failedReads = 0;
  const findStalled = async () => {
    const read = anyApiServer(context).then((api) => readForecast(context, api, scope));
    const forecast = await attempt(read);
    if (forecast instanceof RetryableError) {
      if (++failedReads < maxFailedReads) throw forecast;
      return [];
    }
    failedReads = 0;
    const { stops } = forecast;
    const now = context.clock.now();
    const trends = trendsOf(stops, now);
    const undecided = stops.filter(
      ({ id, mayBeRecovering }) => trends.get(id) === "new" && !mayBeRecovering,
    );
    if (undecided.length > 0 && now < deadline)
      throw new RetryableError(undecided.map(({ message }) => message).join("; "));
    return stops.filter(
      ({ id, mayBeRecovering }) => trends.get(id) === "stalled" && !mayBeRecovering,
    );
  };
  const stalled = await waitFor(context, "what would stop this run to clear", findStalled, {
    timeoutSeconds: Infinity,
    endsAt: () => Math.min(deadline, trendsOf.stallsAt()),
    helpTopic: "preflight",
  });
  if (stalled.length === 0) return;

  const nodes = stalled.some(({ isStorage, isHealthCheck }) => isStorage || isHealthCheck)
    ? await orUnknown(anyApiServer(context).then(listNodes))
    : [];
  throw new RolloutError(
    [
      "No healthy node was changed, because this would stop the rollout:",
      ...listStops(stalled),
      `${cordonAdvice(nodes ?? [])}See ${runbook.preflight}.`,
      ...adviseAllowing(stalled, context.overrides.allow),
    ].join("\n"),
  );
}
