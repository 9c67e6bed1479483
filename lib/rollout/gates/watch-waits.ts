/** Applies plan/patience.ts to the waits of a step or a command. */

import type { Memo, ReadContext } from "../model/context.ts";
import { hostnamesOf, isControlPlane, type NodeRef } from "../model/declared.ts";
import { observe } from "../observe/observe.ts";
import { readEtcdSymptoms } from "../observe/symptoms.ts";
import { briefWaitSeconds, expectationOf, hasJustDisrupted } from "../plan/patience.ts";
import { kindOf, type Stop } from "../stop/stop.ts";

/** How long a step still tries what the plan has already waited for. */
const retrySeconds = 10;

/** Whether a wait is for nodes, etcd or the Kubernetes API, rather than for storage or a lease. */
const awaitsAnswer = (stop: Stop) =>
  stop.code === "nodes-not-ready" ||
  ["unreachable", "api", "etcd", "peers"].includes(kindOf(stop).topic ?? "");

/**
 * Returns a context whose waits end early if no answer can be expected.
 *
 * @param nodes - The nodes that a wait may name, besides the control plane.
 */
export function watchingWaits<C extends ReadContext>(context: C, nodes: readonly NodeRef[]): C {
  const { clock, memo } = context;
  const watchWait = () => {
    let checkedAt = clock.now();
    let wasExpected = false;
    return async (stop: Stop) => {
      const seconds = clock.now() - checkedAt;
      if (seconds < retrySeconds || !awaitsAnswer(stop)) return true;
      const remembered = memo.read();
      // The run has written a memo, so its absence means that no disruption can be remembered.
      if (!remembered) return true;
      if (hasPlanWaited(remembered, stop)) return false;
      if (seconds < briefWaitSeconds || hasJustDisrupted(context)) return true;

      // A node that has finished its boot gets one more period, in which its pods start.
      const mayBeStarting = wasExpected;
      wasExpected = await isAnyExpected(context, nodes, stop);
      checkedAt = clock.now();
      return wasExpected || mayBeStarting;
    };
  };
  return { ...context, watchWait };
}

const hasPlanWaited = ({ lacksApi, silent = [] }: Memo, { nodes = [] }: Stop) =>
  lacksApi || nodes.some(({ hostname }) => silent.includes(hostname));

/** Whether there is a reason to wait for a named node. Without names, for the control plane. */
async function isAnyExpected(
  context: ReadContext,
  nodes: readonly NodeRef[],
  stop: Stop,
): Promise<boolean> {
  const named = hostnamesOf(stop.nodes ?? []);
  const isNamed = ({ hostname }: NodeRef) => named.includes(hostname);
  const workers = nodes.filter((node) => !isControlPlane(node) && isNamed(node));
  const all = [...context.cluster.controlPlane, ...workers];
  const observed = await observe(context, all);
  const etcd = await readEtcdSymptoms(context, observed);
  const awaited = named.length > 0 && observed.api.state === "ready" ? all.filter(isNamed) : all;
  return awaited.some((node) => expectationOf(node, observed, etcd));
}

/** Runs a command, such as `phoebe reboot`, with `watchingWaits`. A command has no plan's wait. */
export async function runWatched<C extends ReadContext, T>(
  context: C,
  nodes: readonly NodeRef[],
  work: (context: C) => Promise<T>,
): Promise<T> {
  const earlier = { disruptedAt: context.memo.read()?.disruptedAt };
  context.memo.write(earlier);
  const result = await work(watchingWaits(context, nodes));
  context.memo.write(earlier);
  return result;
}
