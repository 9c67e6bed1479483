/** Builds errors that say what a rollout has changed, what has broken, and how to undo it. */

import { describeFault, maxListed } from "../health/facts.ts";
import { allowFaults } from "../health/faults.ts";
import { findChanged, goBackStepsOf, haltSituationOf, stepsAgainst } from "../health/halt-stop.ts";
import { type Damage, findDamage, type Regression } from "../health/regressions.ts";
import { baselineFor } from "../health/take-baseline.ts";
import { type Baseline, isReverted } from "../model/baseline.ts";
import { hostnamesIn } from "../model/conditions.ts";
import { allowedIn, type Context } from "../model/context.ts";
import { type NodeRef, nameOf } from "../model/declared.ts";
import { findNode } from "../model/node-names.ts";
import { isUnverified } from "../model/node-state.ts";
import { orUnknown } from "../model/wait.ts";
import { readBaseline } from "../observe/baseline.ts";
import { explainNodes } from "../observe/causes.ts";
import { readClusterHealth } from "../observe/cluster-health.ts";
import { anyApiServer, listNodes } from "../observe/kubernetes.ts";
import { StopError } from "../stop/error.ts";
import type { NextStep } from "../stop/next-step.ts";
import { type NodeChanged, type Stop, withSteps } from "../stop/stop.ts";
import { uncordonSteps } from "./storage.ts";

/** What a rollout has changed, and the advice on how to undo the changes, if they can be undone. */
interface RolloutSoFar {
  readonly changed: readonly NodeChanged[];
  readonly goBack: readonly NextStep[];
}

/**
 * Reads what a rollout has changed so far, asking the upgraded nodes which versions they run now.
 *
 * @param known - The baseline, if the caller has it. The rollout may have taken down the Kubernetes
 *   API, from which the baseline is otherwise read.
 */
export async function readRolloutSoFar(
  context: Context,
  peers: readonly NodeRef[],
  known?: Baseline,
): Promise<RolloutSoFar> {
  const { changes = [] } =
    known ?? (await orUnknown(anyApiServer(context).then(readBaseline))) ?? {};
  const hasNewVersion = ({ hostname }: NodeRef) =>
    changes.some(
      (change) => change.hostname === hostname && ["talos", "kubernetes"].includes(change.kind),
    );
  const read = async ({ hostname, address }: NodeRef) => {
    const states = (await orUnknown(context.talos.systemStates([address]))) ?? [];
    return states.map((system) => [hostname, system] as const);
  };
  const systems = new Map((await Promise.all(peers.filter(hasNewVersion).map(read))).flat());
  const allow = { forRun: context.overrides.allow, all: allowedIn(context) };
  return { changed: findChanged(changes, systems), goBack: goBackStepsOf(changes, systems, allow) };
}

/**
 * Builds the error for a rollout that regressions have halted, and reports each changed node that
 * has a regression as `damaged`.
 *
 * @param recovering - The storage regressions that have not stalled. The error does not offer to
 *   override them.
 */
export async function haltError(
  context: Context,
  peers: readonly NodeRef[],
  regressions: readonly Regression[],
  recovering: readonly Regression[],
): Promise<StopError> {
  const [kubeNodes = [], baseline] = await Promise.all([
    orUnknown(anyApiServer(context).then(listNodes)),
    orUnknown(anyApiServer(context).then(readBaseline)),
  ]);
  const { changed, goBack } = await readRolloutSoFar(context, peers, baseline);
  const situation = haltSituationOf(regressions, changed);
  for (const { hostname } of situation.nodes ?? []) context.report({ type: "damaged", hostname });

  const affected = peers.filter(({ hostname }) =>
    hostnamesIn(regressions.slice(0, maxListed)).includes(hostname),
  );
  const unverified = peers.filter((node) => isUnverified(findNode(kubeNodes, node)));
  // A revert may not have reached an unverified node.
  const hasGoneBack = baseline !== undefined && isReverted(baseline) && unverified.length === 0;
  const facts = [
    ...(situation.facts ?? []),
    ...unverified.map((node) => `${nameOf(node)} has not passed verification`),
    ...(await explainNodes(context, affected)),
  ];
  const stop = { ...situation, facts, changed: hasGoneBack ? [] : changed };

  const stalled = regressions.filter((regression) => !recovering.includes(regression));
  if (stalled.length === 0)
    return new StopError({ ...stop, code: "storage-recovering", nodes: [] });
  // Advise waiting only for pods that have been starting for less than two node timeouts. By the
  // end of the next run, that time has passed, so the advice is not repeated.
  const isStarting = ({ startingSince = -Infinity }: Regression) =>
    context.clock.now() - startingSince < 2 * context.cluster.nodeTimeoutSeconds;
  // A pod without a node may be waiting for a starting pod, such as the plugin of its device.
  const areStarting =
    stalled.some(isStarting) &&
    stalled.every(
      (each) => isStarting(each) || (each.hasUnscheduledPod && !each.hostnames?.length),
    );
  const needsRoom = stalled.some(
    (each) => each.subject.kind === "storage" || each.hasUnscheduledPod,
  );
  const steps: (NextStep | false)[] = [
    // An unverified node is cordoned on purpose.
    ...(needsRoom && unverified.length === 0 ? uncordonSteps(kubeNodes) : []),
    ...(hasGoneBack ? [repairAfterRevert] : stepsAgainst(stalled, goBack)),
    areStarting && { action: "wait", limit: "phoebe:nodeTimeout" },
    affected.length > 0 && { action: "pause", hostnames: affected.map(({ hostname }) => hostname) },
    ...allowFaults(stalled, context.overrides.allow),
  ];
  return new StopError(
    withSteps(
      stop,
      steps.filter((step) => step !== false),
    ),
  );
}

const repairAfterRevert: NextStep = {
  action: "repair",
  instruction: "Every change of this rollout has been undone, so repair this by hand.",
};

/**
 * Runs a part of a rollout. If `work` throws a `StopError`, adds the nodes that were already
 * changed, and puts the workloads that have failed on those nodes first among the facts. Such a
 * workload may be the real cause: it can exhaust a disruption budget or fail a health check, and so
 * stop the run before the next comparison with the baseline.
 *
 * @param options.peers - The declared nodes that are not paused.
 * @param options.isRepair - Whether the work is a repair. Failed workloads are then not added,
 *   because the repair may be meant to fix them.
 */
export async function explainingFailure<T>(
  context: Context,
  { peers, isRepair }: { readonly peers: readonly NodeRef[]; readonly isRepair?: boolean },
  work: () => Promise<T>,
): Promise<T> {
  try {
    return await work();
  } catch (error) {
    if (!(error instanceof StopError) || error.stop.code === "halted" || context.signal.aborted)
      throw error;
    const baseline = await orUnknown(anyApiServer(context).then(readBaseline));
    if (!baseline?.changes.length) throw error;
    const { changed, goBack } = await readRolloutSoFar(context, peers, baseline);
    const damage = isRepair
      ? []
      : ((await orUnknown(reportDamage(context, peers, baseline))) ?? []);
    const facts = [...damage.map(describeDamage), ...(error.stop.facts ?? [])];
    const stop: Stop = { ...error.stop, changed, facts };
    const mayGoBack = damage.length > 0 && !isReverted(baseline);
    throw new StopError(withSteps(stop, mayGoBack ? stepsAgainst(damage, goBack) : []));
  }
}

/**
 * Returns the workloads that have failed on changed nodes, and reports those nodes as `damaged`.
 */
async function reportDamage(
  context: Context,
  peers: readonly NodeRef[],
  stored: Baseline,
): Promise<Damage[]> {
  const health = await readClusterHealth(context, await anyApiServer(context), peers);
  const damage = findDamage(baselineFor(stored, health), health, {
    allow: allowedIn(context),
    startSeconds: context.cluster.nodeTimeoutSeconds,
  });
  for (const hostname of new Set(damage.flatMap(({ hostnames }) => hostnames)))
    context.report({ type: "damaged", hostname });
  return damage;
}

const describeDamage = (damage: Damage) =>
  `${damage.hostnames.join(", ")} became unhealthy during this rollout: ${describeFault(damage)}`;
