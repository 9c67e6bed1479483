/**
 * The `preflight` step's checks. They stop a run before it changes its first healthy node, and list
 * everything that would otherwise stop the run halfway.
 */

import { RetryableError } from "../../util/errors.ts";
import { UnmetError } from "../model/conditions.ts";
import type { ReadContext } from "../model/context.ts";
import type { PreflightScope } from "../model/plan.ts";
import { trendTracker } from "../model/stall.ts";
import { attempt, waitFor } from "../model/wait.ts";
import { anyApiServer, listNodes, tryApi } from "../observe/kubernetes.ts";
import { combineStops, factsOf, StopError, TimeoutError } from "../stop/error.ts";
import { type Stop, withRemedies } from "../stop/stop.ts";
import { waysToUpdate } from "../validation/unchecked-storage.ts";
import { runPreflightChecks } from "./preflight-checks.ts";
import { uncordonRemedies, withFailedCopies } from "./storage.ts";
import { assertDriversChecked } from "./unchecked-storage.ts";
import { assertRestoreFinished } from "./unfinished-restore.ts";
import { assertRemovedApisUnused } from "./upgrade-checks.ts";

/** How many reads may fail before the checks are skipped. One lost request must not skip them. */
const maxFailedReads = 3;

/**
 * Watches each problem that would stop the run until its trend is known (model/stall.ts). A problem
 * that clears or makes progress passes, as does storage that may be recovering. If Kubernetes does
 * not answer, everything passes. That is safe, because the gates run before each change anyway.
 * No gate checks for removed APIs, so that check needs an answer.
 *
 * @throws {StopError} Lists the problems that have stalled, and how to override them.
 */
export async function assertNoStops(context: ReadContext, scope: PreflightScope): Promise<void> {
  // Without the API, a later step may be the one that repairs it. The run's last step checks again.
  if (scope.staleWorkers && (await tryApi(context, listNodes)))
    await assertRestoreFinished(context, scope.staleWorkers);
  const reboots = { nodes: scope.uncheckedReboots ?? [], remedies: waysToUpdate };
  await assertDriversChecked(context, reboots, { usesChecks: true }).catch((error) => {
    throw scope.needsRestore && error instanceof TimeoutError ? explainLostData(error) : error;
  });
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
    const now = context.clock.now();
    const trends = trendsOf(result.stops, now);
    const stopsThatAre = (trend: "new" | "stalled") =>
      result.stops
        .filter(({ id, mayBeRecovering }) => trends.get(id) === trend && !mayBeRecovering)
        .map(({ stop }) => stop);
    const undecided = stopsThatAre("new");
    if (undecided.length > 0 && now < deadline) throw new UnmetError(undecided.flatMap(factsOf));
    return stopsThatAre("stalled");
  };
  const what = "the problems that would stop this run to clear";
  const stalled = await waitFor(context, what, findStalled, {
    // `findStalled` ends the wait itself. `endsAt` is only for the display.
    timeoutSeconds: Infinity,
    endsAt: () => Math.min(deadline, trendsOf.stallsAt()),
    code: "preflight",
  });
  if (stalled.length === 0) {
    if (scope.uncheckedUpgrade) await assertRemovedApisUnused(context, scope.uncheckedUpgrade);
    return;
  }

  const stops = await joinStorageStops(context, stalled, scope);
  const mayBeDueToCordon = stops.some(
    ({ code }) => code === "storage-degraded" || code === "health-check-fails",
  );
  const kubeNodes = mayBeDueToCordon ? await tryApi(context, listNodes) : [];
  throw new StopError(
    withRemedies(combineStops("preflight", stops), uncordonRemedies(kubeNodes ?? [])),
  );
}

/** Adds the plan's diagnosis to a wait for an API that only a restore can bring back. */
function explainLostData({ stop }: TimeoutError): TimeoutError {
  const facts = ["no control plane node has etcd's data", ...(stop.facts ?? [])];
  return new TimeoutError(withRemedies({ ...stop, facts }, [{ action: "restore" }]));
}

/** Joins the stops at degraded storage into one stop, which says where copies have failed. */
async function joinStorageStops(
  context: ReadContext,
  stops: readonly Stop[],
  { pausedRepairs }: PreflightScope,
): Promise<Stop[]> {
  const atStorage = stops.filter(({ code }) => code === "storage-degraded");
  const others = stops.filter((stop) => !atStorage.includes(stop));
  if (atStorage.length === 0) return others;
  const joined: Stop = {
    code: "storage-degraded",
    facts: atStorage.flatMap(({ facts = [] }) => facts),
    remedies: atStorage.flatMap(({ remedies = [] }) => remedies),
    isRefusedByStorage: atStorage.some((stop) => stop.isRefusedByStorage),
  };
  return [...others, await withFailedCopies(context, joined, pausedRepairs)];
}
