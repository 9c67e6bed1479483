/**
 * The `preflight` step's checks. They stop a run before it changes its first healthy node, and list
 * everything that would otherwise stop the run halfway.
 */

import { RetryableError } from "../../util/errors.ts";
import { UnmetError } from "../model/conditions.ts";
import type { ReadContext } from "../model/context.ts";
import type { PreflightScope } from "../model/plan.ts";
import { trendTracker } from "../model/stall.ts";
import { attempt, orUnknown, waitFor } from "../model/wait.ts";
import { anyApiServer, listNodes } from "../observe/kubernetes.ts";
import { combineStops, factsOf, StopError } from "../stop/error.ts";
import { type Stop, withRemedies } from "../stop/stop.ts";
import { runPreflightChecks } from "./preflight-checks.ts";
import { uncordonRemedies, withFailedCopies } from "./storage.ts";

/** How many reads may fail before the checks are skipped. One lost request must not skip them. */
const maxFailedReads = 3;

/**
 * Waits until each problem that would stop the run has cleared, makes progress, or has stalled.
 * Storage that may be recovering is ignored. If Kubernetes does not answer, the whole check passes.
 * Both are safe, because the gates check again before each change.
 *
 * @throws {StopError} Lists the problems that have stalled, and how to override them.
 */
export async function assertNoStops(context: ReadContext, scope: PreflightScope): Promise<void> {
  const trendsOf = trendTracker();
  const deadline = context.clock.now() + 2 * context.cluster.storageTimeoutSeconds;
  let failedReads = 0;
  const findStalled = async () => {
    const read = anyApiServer(context).then((api) => runPreflightChecks(context, api, scope));
    const result = await attempt(read);
    if (result instanceof RetryableError) {
      if (++failedReads < maxFailedReads) throw result;
      return [];
    }
    failedReads = 0;
    const { stops } = result;
    const now = context.clock.now();
    const trends = trendsOf(stops, now);
    const undecided = stops.filter(
      ({ id, mayBeRecovering }) => trends.get(id) === "new" && !mayBeRecovering,
    );
    if (undecided.length > 0 && now < deadline)
      throw new UnmetError(undecided.flatMap(({ stop }) => factsOf(stop)));
    return stops.filter(
      ({ id, mayBeRecovering }) => trends.get(id) === "stalled" && !mayBeRecovering,
    );
  };
  const stalled = await waitFor(
    context,
    "the problems that would stop this run to clear",
    findStalled,
    {
      timeoutSeconds: Infinity,
      endsAt: () => Math.min(deadline, trendsOf.stallsAt()),
      code: "preflight",
    },
  );
  if (stalled.length === 0) return;

  const stops = await explainStorage(
    context,
    stalled.map(({ stop }) => stop),
  );
  const mayNeedNodes = stops.some(
    ({ code }) => code === "storage-degraded" || code === "health-check-fails",
  );
  const kubeNodes = mayNeedNodes ? await orUnknown(anyApiServer(context).then(listNodes)) : [];
  throw new StopError(
    withRemedies(combineStops("preflight", stops), uncordonRemedies(kubeNodes ?? [])),
  );
}

/** Joins the stops at degraded storage into one stop, which says where copies have failed. */
async function explainStorage(context: ReadContext, stops: readonly Stop[]): Promise<Stop[]> {
  const atStorage = stops.filter(({ code }) => code === "storage-degraded");
  const others = stops.filter((stop) => !atStorage.includes(stop));
  if (atStorage.length === 0) return others;
  const joined: Stop = {
    code: "storage-degraded",
    facts: atStorage.flatMap(({ facts = [] }) => facts),
    remedies: atStorage.flatMap(({ remedies = [] }) => remedies),
    isRefusedByStorage: atStorage.some((stop) => stop.isRefusedByStorage),
  };
  return [...others, await withFailedCopies(context, joined)];
}
