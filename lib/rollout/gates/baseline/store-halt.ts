/** Completes the error of a step that stops, and stores a halt if halt/halt.ts finds one. */

import { RetryableError } from "../../../util/errors.ts";
import {
  adviseAwaitedConfig,
  adviseWhileNodesDiffer,
  withNewObjects,
  withoutRepeatedUndo,
} from "../../halt/advice.ts";
import { isHalt, mayHaveBroken, nodesOfHalt, suspectsOf } from "../../halt/halt.ts";
import { openTests } from "../../halt/open-tests.ts";
import { afterHalt, afterUnlocatedFault } from "../../halt/transitions.ts";
import { type Baseline, hasNewImage, isEdit, suspectReleasesIn } from "../../model/baseline.ts";
import type { Context } from "../../model/context.ts";
import { hostnamesOf, type NodeRef } from "../../model/declared.ts";
import { attempt } from "../../model/wait.ts";
import { describeUnfinishedBoots } from "../../observe/extensions.ts";
import { anyApiServer, tryApi } from "../../observe/kubernetes.ts";
import { readBaseline } from "../../observe/read-baseline.ts";
import { StopError } from "../../stop/error.ts";
import { type Stop, withRemedies } from "../../stop/stop.ts";
import { adviseOnUndeclared, withAbsentNodes } from "../absent-nodes.ts";
import { withEtcdDiagnosis } from "../etcd.ts";
import { explainStop, type RolloutScope, readRolloutSoFar } from "./explain-stop.ts";
import { updateBaseline } from "./write.ts";

/**
 * Runs a part of a rollout. If the work stops, this adds the diagnosis and the rollout's changes to
 * the error, and stores a halt if something that the rollout has changed is broken.
 *
 * Any stop can turn out to be a halt. For example, a workload that has failed on a changed node can
 * exhaust a disruption budget, and so block a drain before the next comparison with the baseline.
 *
 * @param scope.nodes - The nodes that the work waits for. In a new cluster, they are no peers yet.
 */
export async function haltingOnDamage<T>(
  context: Context,
  scope: RolloutScope & { readonly nodes?: readonly NodeRef[] },
  work: () => Promise<T>,
): Promise<T> {
  try {
    return await work();
  } catch (error) {
    if (!(error instanceof StopError) || context.signal.aborted) throw error;
    const { peers } = scope;
    // After these stops, no node is still restarting, so the next run need not wait for any.
    if (["rolled-back", "halted"].includes(error.stop.code)) context.memo.write({});
    const stop = await withDiagnosis(context, peers, error.stop, scope.nodes);
    const baseline = await attempt(anyApiServer(context).then(readBaseline));
    const hostnames = hostnamesOf(peers);
    // If the baseline cannot be read, the rollout may have changed any node, so all are suspects.
    if (baseline instanceof RetryableError) throw new StopError({ ...stop, suspects: hostnames });
    if (!baseline) throw new StopError(stop);

    const { explained, damaged = [] } = await explainStop(context, scope, baseline, stop);
    const advised = isHalt(explained, damaged)
      ? await storeHalt(context, peers, baseline, explained, damaged)
      : explained;
    const remedies = [
      ...withoutRepeatedUndo(context, baseline, advised),
      ...adviseWhileNodesDiffer(context, scope.lastNode, advised, baseline),
    ].map((remedy) => withNewObjects(baseline, remedy));
    throw new StopError({
      ...advised,
      remedies,
      suspects: suspectsOf(baseline, advised, hostnames),
    });
  }
}

/**
 * Stores the halt, and the nodes that it names. If that fails, the next run halts again.
 *
 * @returns The stop, with the advice on what a fix can be.
 */
async function storeHalt(
  context: Context,
  peers: readonly NodeRef[],
  baseline: Baseline,
  stop: Stop,
  damaged: readonly string[],
): Promise<Stop> {
  const { hostnames, otherCauses } = nodesOfHalt(baseline, stop, damaged);
  // A comparison closes the test of each node that it sees to be verified.
  const failed = stop.code === "halted" ? [] : hostnamesOf(stop.nodes ?? []);
  const tests = failed
    .filter((hostname) =>
      baseline.changes.some((each) => each.hostname === hostname && isEdit(each)),
    )
    .map((hostname) => ({ kind: "verification", hostname }) as const);
  const record = (stored: Baseline) =>
    openTests(
      afterHalt(otherCauses.length > 0 ? afterUnlocatedFault(stored) : stored, hostnames),
      ...tests,
    );
  await tryApi(context, (api) => updateBaseline(api, record));

  // Where a fix may be tried (`mayBeFix`). An empty list stands for all nodes.
  const duringHalt = {
    hostnames: suspectReleasesIn(baseline).length > 0 ? [] : hostnames,
    includesImage: hostnames.some((hostname) => hasNewImage(baseline, hostname)),
  };
  // A node that has only rebooted, or that has gone back, cannot be the cause.
  const possibleCauses = otherCauses.filter((hostname) => {
    const changes = baseline.changes.filter((each) => each.hostname === hostname);
    return mayHaveBroken({ ...baseline, changes }, hostname);
  });
  const paused = possibleCauses.filter((hostname) => !hostnamesOf(peers).includes(hostname));
  // A stop with the code `halted` has the advice to go back already.
  const lacksGoBack = otherCauses.length > 0 && stop.code !== "halted";
  const goBack = lacksGoBack ? (await readRolloutSoFar(context, peers, baseline)).goBack : [];
  return withRemedies({ ...stop, possibleCauses }, [
    ...goBack,
    ...(paused.length > 0 ? [{ action: "unpause", hostnames: paused } as const] : []),
    { action: "fix", duringHalt },
    ...adviseAwaitedConfig(baseline, stop, hostnames),
  ]);
}

/** Adds to a stop the nodes that are absent, etcd's faults, and the boots that have not ended. */
async function withDiagnosis(
  context: Context,
  peers: readonly NodeRef[],
  stop: Stop,
  nodes = peers,
): Promise<Stop> {
  const diagnose = async () =>
    withEtcdDiagnosis(
      context,
      peers,
      stop.waited ? await withAbsentNodes(context, peers, stop) : stop,
    );
  const [diagnosed, boots] = await Promise.all([
    diagnose(),
    describeUnfinishedBoots(context, nodes),
  ]);
  const removal = adviseOnUndeclared(context, hostnamesOf(stop.nodes ?? []));
  const advised = removal.length > 0 ? withRemedies(diagnosed, removal) : diagnosed;
  return boots.length > 0 ? { ...advised, facts: [...(advised.facts ?? []), ...boots] } : advised;
}

/** Returns an error handler that adds the diagnosis to a stop, for work that cannot halt. */
export const diagnosing =
  (context: Context, peers: readonly NodeRef[]) =>
  async (error: unknown): Promise<never> => {
    if (!(error instanceof StopError) || context.signal.aborted) throw error;
    throw new StopError(await withDiagnosis(context, peers, error.stop));
  };
