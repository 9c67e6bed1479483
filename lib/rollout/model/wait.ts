/** Helpers that retry a check until it passes or times out, and the errors that stop a rollout. */

import { RetryableError, UserError } from "../../util/errors.ts";
import { docLink } from "../../util/paths.ts";
import { truncate } from "../../util/redact.ts";
import type { Clock, ReadContext } from "./context.ts";

/** An error that stops the rollout and is not retried. It says what is wrong and what to do. */
export class RolloutError extends UserError {}

/** A gate's failure with a better way out than skipping the gate, which is then not offered. */
export class AdvisedError extends RolloutError {}

/**
 * The cluster has changed since the action was planned, so the caller has to plan again. It is
 * thrown rather than returned, so that no action can overlook it and send its request.
 */
export class StalePlanError extends RolloutError {}

/** A wait reached its limit. Its `cause` is the check's last error. */
export class TimeoutError extends RolloutError {}

/** The troubleshooting section for each way in which a wait can end. */
export const runbook = {
  unreachable: docLink("guides/troubleshoot.md#a-node-is-unreachable"),
  unhealthy: docLink("guides/troubleshoot.md#a-node-fails-verification"),
  api: docLink("guides/troubleshoot.md#the-kubernetes-api-is-unavailable"),
  etcd: docLink("guides/troubleshoot.md#etcd-is-unhealthy"),
  lease: docLink("guides/troubleshoot.md#another-run-holds-the-lease"),
  peers: docLink("guides/troubleshoot.md#another-node-is-down"),
  regression: docLink("guides/troubleshoot.md#a-regression-halts-the-rollout"),
  storage: docLink("guides/troubleshoot.md#storage-is-degraded"),
  checks: docLink("guides/health-checks.md"),
  drain: docLink("guides/troubleshoot.md#a-node-cannot-be-drained"),
  pull: docLink("guides/troubleshoot.md#an-image-cannot-be-pulled"),
  preflight: docLink("guides/troubleshoot.md#the-run-stops-before-the-first-node"),
  drift: docLink("guides/drift.md"),
  lostCluster: docLink("guides/back-up-and-restore.md#restore-a-cluster"),
} as const;

/** Talos has no other way in than its API. */
export const cutOffAdvice = "If a config has cut it off, it has to be reset at its console.";

/** What to do about a node that does not answer. */
export const unreachableAdvice = `To go on without it, set paused: true in its entry. ${cutOffAdvice}`;

/** What to do about a member of etcd that will not come back. */
export const lostMemberAdvice =
  "If its disk is gone, remove its entry and run phoebe remove-node <hostname> --lost.";

/** What to do if no member of etcd answers. */
export const lostQuorumAdvice = "If etcd has permanently lost quorum, run phoebe restore.";

/** The timeout of a wait, and the advice in its error. */
export interface WaitOptions {
  /** The default is the stack's `nodeTimeout`. */
  readonly timeoutSeconds?: number;
  /** For a check that gives up by itself: when it will, in seconds since the Unix epoch. */
  readonly endsAt?: () => number;
  /** The troubleshooting section to link to. The default is `unreachable`. */
  readonly helpTopic?: keyof typeof runbook;
  /** A sentence of advice for the timeout's message. */
  readonly hint?: string;
  /**
   * Quotes the components that may be the cause, to put them before the check's own message. That
   * takes several calls, so it only runs every 15 seconds, and at the timeout.
   */
  readonly explain?: () => Promise<readonly string[]>;
}

/** The clock, logger, abort signal and default timeout that a wait needs. */
export type WaitContext = Pick<ReadContext, "log" | "logWait" | "report" | "signal"> & {
  readonly clock: Clock;
  readonly cluster: { readonly nodeTimeoutSeconds: number };
};

const logIntervalSeconds = 15;

/**
 * Retries `check` while it throws a `RetryableError`, and logs why.
 *
 * @param what - Completes "waiting for …".
 * @throws {TimeoutError} With the last cause and a link to the documentation.
 */
export async function waitFor<T>(
  context: WaitContext,
  what: string,
  check: () => Promise<T>,
  options: WaitOptions = {},
): Promise<T> {
  const {
    timeoutSeconds = context.cluster.nodeTimeoutSeconds,
    helpTopic = "unreachable",
    hint,
    explain,
  } = options;
  const { log, logWait = log } = context;
  const start = context.clock.now();
  const loggedAt = new Map<string, number>();
  let explanation = { at: 0, lines: [] as readonly string[] };

  for (;;) {
    context.signal.throwIfAborted();
    const result = await attempt(check());
    if (!(result instanceof RetryableError)) {
      // A "waiting" event without `wait` reports that the wait has ended.
      if (loggedAt.size > 0) context.report({ type: "waiting" });
      return result;
    }

    context.signal.throwIfAborted();
    const elapsed = Math.round(context.clock.now() - start);
    if (explain && elapsed >= Math.min(explanation.at + logIntervalSeconds, timeoutSeconds))
      explanation = { at: elapsed, lines: await explain() };
    const cause = [...explanation.lines, result.message].join("; ");
    if (elapsed >= timeoutSeconds) {
      const advice = [hint, `See ${runbook[helpTopic]}.`].filter(Boolean).join(" ");
      throw new TimeoutError(
        `Timed out after ${elapsed} s waiting for ${what}: ${cause}. ${advice}`,
        { cause: result },
      );
    }
    const reason = truncate(cause, 400);
    const endsAt = endOfWait(options, start + timeoutSeconds);
    context.report({
      type: "waiting",
      wait: { condition: what, reason, topic: helpTopic, endsAt },
    });
    // Long waits log less often.
    if (
      elapsed - (loggedAt.get(cause) ?? -Infinity) >=
      Math.max(logIntervalSeconds, elapsed / 20)
    ) {
      logWait(`waiting for ${what}: ${reason}`);
      loggedAt.set(cause, elapsed);
    }
    await sleep(context, Math.min(Math.max(0.5, elapsed / 20), 15));
  }
}

function endOfWait({ endsAt }: WaitOptions, timeoutAt: number): number | undefined {
  const end = endsAt?.() ?? timeoutAt;
  return Number.isFinite(end) ? end : undefined;
}

/** Like `waitFor`, but returns false on a timeout instead of throwing. */
export async function waitUpTo(
  context: WaitContext,
  timeoutSeconds: number,
  what: string,
  check: () => Promise<unknown>,
): Promise<boolean> {
  try {
    await waitFor(context, what, check, { timeoutSeconds });
    return true;
  } catch (error) {
    if (!(error instanceof TimeoutError)) throw error;
    context.report({ type: "waiting" });
    return false;
  }
}

/** Pauses for `seconds`. Throws the abort reason if the run is interrupted. */
export async function sleep({ clock, signal }: WaitContext, seconds: number): Promise<void> {
  await clock.sleep(seconds, signal);
  signal.throwIfAborted();
}

/** Returns a `RetryableError` instead of throwing it, so that the caller has to handle it. */
export function attempt<T>(request: Promise<T>): Promise<T | RetryableError> {
  return request.catch((error) => {
    if (error instanceof RetryableError) return error;
    throw error;
  });
}

/** Returns undefined, which stands for "unknown", if a request fails. */
export async function orUnknown<T>(request: Promise<T>): Promise<T | undefined> {
  const result = await attempt(request);
  return result instanceof RetryableError ? undefined : result;
}

/**
 * Throws a `RetryableError` that lists the problems, if there are any, so that `waitFor` retries.
 */
export function retryIfAny(problems: readonly string[]): void {
  if (problems.length > 0) throw new RetryableError(problems.join("; "));
}

/**
 * Waits until all of the work has ended.
 *
 * @throws {RolloutError} With the messages of all failures, and then `footer`.
 */
export async function allOrErrors(work: readonly unknown[], footer?: string): Promise<void> {
  const results = await Promise.allSettled(work);
  const errors = results.flatMap((result) => (result.status === "rejected" ? [result.reason] : []));
  if (errors.length === 0) return;
  throw (
    errors.find((error) => !(error instanceof RolloutError)) ??
    new RolloutError([...errors.map(({ message }) => message), footer].filter(Boolean).join("\n"))
  );
}

/** Queries all nodes in one call. If that fails, queries each separately for a per-node error. */
export async function askEach<T>(
  addresses: readonly string[],
  ask: (addresses: readonly string[]) => Promise<T[]>,
): Promise<(T | RetryableError)[]> {
  const batch = addresses.length > 1 ? await orUnknown(ask(addresses)) : undefined;
  return (
    batch ??
    Promise.all(addresses.map((address) => attempt(ask([address]).then(([answer]) => answer as T))))
  );
}
