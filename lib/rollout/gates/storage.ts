/** Waits for replicated storage to be healthy. */

import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { RetryableError } from "../../util/errors.ts";
import { truncate } from "../../util/redact.ts";
import { abbreviate } from "../../util/strings.ts";
import { condition, conditionId, messagesOf, requestFailed } from "../model/conditions.ts";
import type { ReadContext } from "../model/context.ts";
import { type NodeRef, nameOf } from "../model/declared.ts";
import { attempt, orUnknown, runbook, sleep, TimeoutError } from "../model/wait.ts";
import { anyApiServer, listNodes } from "../observe/kubernetes.ts";
import {
  awaitedIn,
  findUnrefreshed,
  ignoreLabel,
  readStorage,
  type StorageCondition,
  type StorageReport,
} from "../observe/storage/checks.ts";

type Problems = readonly StorageCondition[];

/** The delay before retrying a failed request, or rereading a status that is about to refresh. */
const retrySeconds = 2;
/** How long a periodically updated status may stay the same. Rook refreshes it once a minute. */
const refreshSeconds = 120;

/**
 * Waits until two readings, by default a minute apart, show healthy storage, and every periodically
 * updated status (such as Ceph's) has been refreshed between them. One reading is not enough,
 * because it may date from before the previous node went down.
 *
 * @throws {TimeoutError} After the storage timeout, or once an `until-stalled` problem has made no
 *   progress for five minutes (less if the timeout is under an hour), after its `delaySeconds`.
 */
export async function waitForHealthyStorage(context: ReadContext, node: NodeRef): Promise<void> {
  const interval = Math.min(60, context.overrides.storageTimeoutSeconds / 60);
  const assertProgress = trackProgress(context, node);
  let healthyReport: StorageReport | undefined;

  for (;;) {
    const report = await attempt(anyApiServer(context).then((api) => readStorage(context, api)));
    if (report instanceof RetryableError) {
      const subject = { kind: "storage", name: "all" } as const;
      const unknown = condition(subject, "Reachable", requestFailed(report.message));
      await assertProgress([{ ...unknown, waitPolicy: "until-stalled" }]);
      await sleep(context, retrySeconds);
      continue;
    }

    const problems = awaitedIn(report);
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
    await sleep(context, interval);
  }
}

/** Whether a single reading shows healthy storage. An error does not. */
export async function isStorageHealthy(context: ReadContext): Promise<boolean> {
  const report = await orUnknown(anyApiServer(context).then((api) => readStorage(context, api)));
  return report !== undefined && awaitedIn(report).length === 0;
}

const findStale = (earlier: StorageReport, later: StorageReport): Problems =>
  findUnrefreshed(earlier.refreshedAt, later.refreshedAt).map((stale) => ({
    ...stale,
    waitPolicy: "until-stalled",
    delaySeconds: refreshSeconds,
  }));

/** A string that stays the same for as long as a problem makes no progress. */
const stateOf = (problem: StorageCondition) =>
  JSON.stringify([conditionId(problem), problem.reason, problem.progress]);

/** How long an `until-stalled` problem may go without progress, given the storage timeout. */
export const stallSecondsOf = ({ delaySeconds = 0 }: StorageCondition, timeoutSeconds: number) =>
  Math.min(300, timeoutSeconds / 12) + delaySeconds;

/**
 * Returns a function that takes each reading's problems, and says whether one of them has been in
 * the same state in every reading for as long as it may.
 *
 * @param timeoutOf - How long that is for a problem, in seconds.
 */
export function stallDetector<Problem>(
  stateOf: (problem: Problem) => string,
  timeoutOf: (problem: Problem) => number,
) {
  let since = new Map<string, number>();
  return (problems: readonly Problem[], now: number): boolean => {
    since = new Map(problems.map(stateOf).map((state) => [state, since.get(state) ?? now]));
    return problems.some((each) => now - (since.get(stateOf(each)) ?? now) >= timeoutOf(each));
  };
}

/** Returns a function that logs the current problems, and throws when it is time to give up. */
function trackProgress(context: ReadContext, node: NodeRef) {
  const { clock, log, report, overrides } = context;
  const limit = overrides.storageTimeoutSeconds;
  const start = clock.now();
  const hasStalled = stallDetector(stateOf, (problem) => stallSecondsOf(problem, limit));
  let logged = { summary: "", at: start };

  return async (problems: Problems): Promise<void> => {
    const now = clock.now();
    const mayStall = problems.filter(({ waitPolicy }) => waitPolicy === "until-stalled");
    const isStalled = hasStalled(mayStall, now);

    const summary = abbreviate(messagesOf(problems), "; ");
    const reason = truncate(summary, 400) || "healthy, checking once more";
    report({ type: "waiting", wait: { condition: "healthy storage", reason, topic: "storage" } });
    if (problems.length === 0) return;

    if (isStalled || now - start >= limit) {
      const nodes = await orUnknown(anyApiServer(context).then(listNodes));
      throw new TimeoutError(
        `${nameOf(node)} was not touched, because storage is degraded: ${summary}. ` +
          cordonAdvice(nodes ?? []) +
          `${ignoreAdvice(isStalled ? mayStall : problems)}See ${runbook.storage}.`,
      );
    }
    if (summary === logged.summary && now - logged.at < 60) return;
    log(`waiting for healthy storage: ${summary}`);
    logged = { summary, at: now };
  };
}

/** Names the cordoned nodes, whose replicas are often the ones that are missing. */
export function cordonAdvice(nodes: readonly KubernetesNode[]): string {
  const names = nodes.filter(({ spec }) => spec.unschedulable).map(({ metadata }) => metadata.name);
  if (names.length === 0) return "";
  return `These nodes are cordoned: ${names.join(", ")}. Unpause or uncordon them first. `;
}

function ignoreAdvice(problems: Problems): string {
  const objects = problems.flatMap(({ object, system }) =>
    object && system
      ? [
          {
            namespace: object.metadata.namespace,
            name: `${system.plural}.${system.group}/${object.metadata.name}`,
          },
        ]
      : [],
  );
  const commands = [...Map.groupBy(objects, ({ namespace }) => namespace)].map(
    ([namespace, group]) => {
      const names = [...new Set(group.map(({ name }) => name))].join(" ");
      return `kubectl label -n ${namespace} ${names} ${ignoreLabel}=true`;
    },
  );
  return commands.length > 0 ? `If that is intended: ${commands.join(" && ")}. ` : "";
}
