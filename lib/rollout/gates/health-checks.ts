/** Waits for the user's health checks. */

import { timeoutSecondsOf } from "../../config/health-checks.ts";
import { type Condition, retryUnlessMet, unmet } from "../model/conditions.ts";
import type { ReadContext } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { hasOurCordon } from "../model/node-state.ts";
import { orUnknown, type WaitOptions, waitFor } from "../model/wait.ts";
import {
  awaitsRunningWork,
  findNewlyFailingChecks,
  readHealthChecks,
} from "../observe/health-checks.ts";
import { anyApiServer, listNodes, tryApi } from "../observe/kubernetes.ts";
import { TimeoutError } from "../stop/error.ts";
import type { Remedy } from "../stop/remedy.ts";
import { uncordonRemedies } from "./storage.ts";

/** How long running work may go on after the checks' timeout, before it counts as stuck. */
const runningWorkSeconds = 2 * 3600;

/**
 * Waits until all of `phoebe:healthChecks` pass together. If only running work, such as a backup,
 * outlasts their timeout, it may finish, because a stop would leave the rollout half done.
 *
 * @throws {TimeoutError} Names the checks and the objects that fail.
 */
export async function waitForHealthChecks(context: ReadContext, node: NodeRef): Promise<void> {
  let failing: Condition[] = [];
  const readFailing = async () => {
    failing = []; // A read that fails shows no running work.
    failing = unmet(await read(context));
    return failing;
  };
  const options = { code: "health-check-fails", nodes: [node] } as const;
  const awaitAll = () =>
    waitFor(context, "your health checks", async () => retryUnlessMet(await readFailing()), {
      ...options,
      timeoutSeconds: timeoutSecondsOf(context.cluster.healthChecks ?? []),
      ...adviceOnCordons(context),
    });
  try {
    return await awaitAll();
  } catch (error) {
    const awaitsOnlyWork = failing.length > 0 && failing.every(awaitsRunningWork);
    if (!(error instanceof TimeoutError && awaitsOnlyWork)) throw error;
  }
  const awaitWork = async () => retryUnlessMet((await readFailing()).filter(awaitsRunningWork));
  await waitFor(context, "the running work that your health checks name", awaitWork, {
    ...options,
    timeoutSeconds: runningWorkSeconds,
  });
  await awaitAll();
}

/**
 * Returns the options with which a wait lists the nodes that were cordoned by hand. A check often
 * counts the nodes or the replicas, of which a cordoned node has too few.
 */
function adviceOnCordons(context: ReadContext): Pick<WaitOptions, "explain" | "remedies"> {
  let uncordon: Remedy[] = [];
  const explain = async () => {
    const kubeNodes = (await tryApi(context, listNodes)) ?? [];
    const byHand = kubeNodes.filter((each) => each.spec.unschedulable && !hasOurCordon(each));
    uncordon = uncordonRemedies(byHand);
    return byHand.map(({ metadata }) => `${metadata.name} was cordoned by hand`);
  };
  return { explain, remedies: () => uncordon };
}

/**
 * Waits until the health checks that passed before a rollout pass again. They get their timeout,
 * because what they test, such as a replica, may still be catching up.
 *
 * @param passed - The digests of those checks.
 * @throws {TimeoutError} Names the checks and the objects that fail.
 */
export async function waitForEarlierChecks(
  context: ReadContext,
  passed: readonly string[] = [],
): Promise<void> {
  const { healthChecks = [] } = context.cluster;
  if (passed.length === 0 || healthChecks.length === 0) return;
  const check = async () =>
    retryUnlessMet(await findNewlyFailingChecks(await anyApiServer(context), healthChecks, passed));
  await waitFor(context, "your health checks that passed before this rollout", check, {
    timeoutSeconds: timeoutSecondsOf(healthChecks),
    code: "health-check-fails",
    ...adviceOnCordons(context),
  });
}

/** Runs the health checks once, and returns whether all pass. False if a request fails. */
export async function doHealthChecksPass(context: ReadContext): Promise<boolean> {
  const conditions = await orUnknown(read(context));
  return conditions !== undefined && unmet(conditions).length === 0;
}

const read = async (context: ReadContext) =>
  readHealthChecks(await anyApiServer(context), context.cluster.healthChecks ?? []);
