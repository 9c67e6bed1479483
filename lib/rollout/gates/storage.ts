/** Waits for replicated storage to be healthy. */

import pMap from "p-map";
import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { RetryableError } from "../../util/errors.ts";
import { truncate } from "../../util/redact.ts";
import { abbreviate } from "../../util/strings.ts";
import { allowFaults, withoutAllowed } from "../health/faults.ts";
import { mayPassHalt, type RolloutChange } from "../health/halt.ts";
import { condition, conditionId, messagesOf, requestFailed } from "../model/conditions.ts";
import type { ReadContext } from "../model/context.ts";
import { allowedIn } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { trendTracker } from "../model/stall.ts";
import { attempt, noticeWriter, orUnknown, pauseAfter, sleep } from "../model/wait.ts";
import { readBaseline } from "../observe/baseline.ts";
import { anyApiServer, getNode, listNodes } from "../observe/kubernetes.ts";
import {
  asAwaited,
  awaitedIn,
  findCopies,
  findRecovering,
  findUnrefreshed,
  type LocatedCopy,
  readStorage,
  type StorageCondition,
  type StorageReport,
  secondsToRuleOutRecovery,
} from "../observe/storage/checks.ts";
import { StopError } from "../stop/error.ts";
import type { Remedy } from "../stop/remedy.ts";
import type { Stop } from "../stop/stop.ts";

type Problems = readonly StorageCondition[];

/** The delay before retrying a failed request, or rereading a status that is about to refresh. */
const retrySeconds = 2;
/** The longest delay before rereading storage that has a problem. */
const problemSeconds = 10;
/** How long a periodically updated status may stay the same. Rook refreshes it once a minute. */
const refreshSeconds = 120;

/**
 * Waits until storage is healthy in two observations, by default a minute apart, and every
 * periodically updated status (such as Ceph's) has been refreshed between them. One observation is
 * not enough, because its status may date from before the previous node went down.
 *
 * A problem that the user allows does not count, unless it has improved between the observations,
 * which shows that a recovery is under way. With degraded objects, the observations are five
 * minutes apart, because a recovery can pause.
 *
 * A revert does not wait for data of which its node holds no working copy. The reboot costs that
 * data nothing, and the revert may be what brings the node's copy back. But if none of several
 * copies works, one that has only failed since the halt may have the latest data, and is waited for.
 *
 * @param change - Undefined for a change outside a rollout.
 * @throws {StopError} After the storage timeout, or once a problem has stalled.
 */
export async function waitForHealthyStorage(
  context: ReadContext,
  node: NodeRef,
  change: RolloutChange | undefined,
): Promise<void> {
  const assertProgress = trackProgress(context, node);
  const start = context.clock.now();
  let healthyReport: StorageReport | undefined;

  for (;;) {
    const reading = await attempt(readProblems(context, node, change));
    if (reading instanceof RetryableError) {
      const subject = { kind: "storage", name: "all" } as const;
      const unknown = condition(subject, "Reachable", requestFailed(reading.message));
      await assertProgress([{ ...unknown, waitPolicy: "until-stalled" }]);
      await sleep(context, retrySeconds);
      continue;
    }

    const { report } = reading;
    const recovering = healthyReport ? findRecovering(healthyReport, report) : [];
    const problems = [...reading.problems, ...recovering];
    if (problems.length === 0 && healthyReport) {
      const stale = findStale(healthyReport, report);
      // A "waiting" event without `wait` reports that the wait has ended.
      if (stale.length === 0) return context.report({ type: "waiting" });
      await assertProgress(stale);
      await sleep(context, retrySeconds);
      continue;
    }

    healthyReport = problems.length === 0 ? report : undefined;
    await assertProgress(problems);
    if (healthyReport)
      context.log(
        ["storage is healthy; checking once more", ...messagesOf(report.conditions)].join(". "),
      );
    await sleep(context, secondsUntilNextCheck(context, healthyReport, start));
  }
}

/**
 * Returns how long to wait before reading storage again.
 *
 * @param healthy - The last report, if it showed no problem that counts.
 * @param start - When the wait began, in seconds since the Unix epoch.
 */
function secondsUntilNextCheck(
  { cluster, clock }: ReadContext,
  healthy: StorageReport | undefined,
  start: number,
) {
  const timeout = cluster.storageTimeoutSeconds;
  const interval = Math.min(60, timeout / 60);
  if (!healthy)
    return Math.min(interval, pauseAfter(clock.now() - start, retrySeconds, problemSeconds));
  return Math.max(interval, secondsToRuleOutRecovery(healthy, timeout));
}

/** Reads storage once, and returns whether it is healthy. False if a request fails. */
export async function isStorageHealthy(
  context: ReadContext,
  node: NodeRef,
  change: RolloutChange | undefined,
): Promise<boolean> {
  const reading = await orUnknown(readProblems(context, node, change));
  return reading?.problems.length === 0;
}

/** Reads storage, and selects the problems that keep this node from going down. */
async function readProblems(
  context: ReadContext,
  node: NodeRef,
  change: RolloutChange | undefined,
): Promise<{ readonly report: StorageReport; readonly problems: Problems }> {
  const api = await anyApiServer(context);
  const report = await readStorage(context, api);
  const problems = withoutAllowed(awaitedIn(report), allowedIn(context));
  const baseline = change && problems.length > 0 && (await readBaseline(api));
  if (!baseline || !mayPassHalt(baseline, change)) return { report, problems };

  const nodeName = (await getNode(api, node))?.metadata.name;
  // A rollout halts one node timeout after its last change at the earliest. A user who reverts
  // sooner is measured from now.
  const { nodeTimeoutSeconds } = context.cluster;
  const haltedAt = Math.min(
    baseline.updatedAt + nodeTimeoutSeconds,
    context.clock.now() - nodeTimeoutSeconds,
  );
  const mayNeedNode = async (problem: StorageCondition) => {
    const copies = await findCopies(api, problem);
    const mayBeLast = copies.length > 1 && copies.every(({ fault }) => fault);
    const mayRecover = ({ failedAt = -Infinity }: LocatedCopy) => mayBeLast && failedAt > haltedAt;
    const isNeeded = copies.some(
      (copy) => copy.nodeName === nodeName && (!copy.fault || mayRecover(copy)),
    );
    return isNeeded || !nodeName || copies.length === 0 ? [problem] : [];
  };
  return { report, problems: (await pMap(problems, mayNeedNode, { concurrency: 4 })).flat() };
}

const findStale = (earlier: StorageReport, later: StorageReport): Problems =>
  findUnrefreshed(earlier.refreshedAt, later.refreshedAt).map((stale) => ({
    ...stale,
    waitPolicy: "until-stalled",
    delaySeconds: refreshSeconds,
  }));

/** Returns a function that logs the current problems, and throws when it is time to give up. */
function trackProgress(context: ReadContext, node: NodeRef) {
  const { clock, log, report, cluster } = context;
  const limit = cluster.storageTimeoutSeconds;
  const start = clock.now();
  const trendsOf = trendTracker();
  const noticeFor = noticeWriter(context);
  let logged = { summary: "", at: start };

  return async (problems: Problems): Promise<void> => {
    const now = clock.now();
    const trends = trendsOf(
      problems.map((problem) => asAwaited(problem, limit)),
      now,
    );
    const stalled = problems.filter((problem) => trends.get(conditionId(problem)) === "stalled");

    const summary = abbreviate(messagesOf(problems), "; ");
    const reason = truncate(summary, 400) || "healthy, checking once more";
    const wait = { condition: "healthy storage", reason, topic: "storage", endsAt: start + limit };
    const notice =
      problems.length > 0 ? noticeFor(reason, () => ({ code: "storage-degraded" })) : undefined;
    report({ type: "waiting", wait: { ...wait, notice } });
    if (problems.length === 0) return;

    if (stalled.length > 0 || now - start >= limit)
      throw await degradedError(context, node, problems, stalled);
    if (summary === logged.summary && now - logged.at < 60) return;
    log(`waiting for healthy storage: ${summary}`);
    logged = { summary, at: now };
  };
}

/** Builds the error for unhealthy storage. It offers an override only for stalled problems. */
async function degradedError(
  context: ReadContext,
  node: NodeRef,
  problems: Problems,
  stalled: Problems,
): Promise<StopError> {
  const situation = { nodes: [node], facts: messagesOf(problems) };
  if (stalled.length === 0) return new StopError({ code: "storage-recovering", ...situation });

  const kubeNodes = (await orUnknown(anyApiServer(context).then(listNodes))) ?? [];
  const remedies = [
    ...uncordonRemedies(kubeNodes),
    ...allowFaults(stalled, context.overrides.allow),
  ];
  return new StopError(
    await withFailedCopies(context, { code: "storage-degraded", ...situation, remedies }),
  );
}

/**
 * Adds to a `storage-degraded` stop which copies have failed, and on which nodes. Returns the stop
 * unchanged if the storage system does not show that, or if a request fails.
 */
export async function withFailedCopies(context: ReadContext, stop: Stop): Promise<Stop> {
  const read = async () => {
    const api = await anyApiServer(context);
    const problems = withoutAllowed(awaitedIn(await readStorage(context, api)), allowedIn(context));
    return pMap(problems, (problem) => findCopies(api, problem), { concurrency: 4 });
  };
  const failed = ((await orUnknown(read())) ?? []).flat().filter(({ fault }) => fault);
  const failedOn = new Set(failed.flatMap(({ nodeName }) => nodeName ?? []));
  const facts = [...(stop.facts ?? []), ...failed.flatMap(({ fault }) => fault ?? [])];
  return { ...stop, facts, about: abbreviate([...failedOn]) };
}

/** Builds the advice to uncordon the cordoned Nodes, which often hold the missing replicas. */
export function uncordonRemedies(kubeNodes: readonly KubernetesNode[]): Remedy[] {
  const cordoned = kubeNodes.filter(({ spec }) => spec.unschedulable);
  const hostnames = cordoned.map(({ metadata }) => metadata.name);
  return hostnames.length > 0 ? [{ action: "uncordon", hostnames }] : [];
}
