/** Adds to a stop what the rollout has done so far, what that has broken, and the way back. */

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

/** What a rollout has changed, and the step that undoes that, if there is one. */
interface RolloutSoFar {
  readonly changed: readonly NodeChanged[];
  readonly goBack: readonly NextStep[];
}

/**
 * Asks the changed nodes what they run now.
 *
 * @param known - The baseline, if the caller has it. The damage may have taken the API down.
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
 * Builds the error of a halt, and reports the changed nodes that the rollout has damaged.
 *
 * @param recovering - The regressions of storage that have not stalled. They are offered no name.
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
  // An unverified node may not have got what was sent to it.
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
  // A second timeout has passed by the end of the next run, which then no longer says this.
  const areStarting = stalled.every(
    ({ startingSince = -Infinity }) =>
      context.clock.now() - startingSince < 2 * context.cluster.nodeTimeoutSeconds,
  );
  const steps: (NextStep | false)[] = [
    // An unverified node is cordoned on purpose.
    ...(unverified.length > 0 ? [] : uncordonSteps(kubeNodes)),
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
 * Runs a part of a rollout. If it stops, the stop says which nodes were already changed, and begins
 * with what has broken there. That may have closed a disruption budget, or failed a health check,
 * and so have stopped the run before its next comparison.
 *
 * @param options.peers - The declared nodes that are not paused.
 * @param options.isRepair - Whether the work may be the way back already, so that damage is no news.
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

/** Reads the cluster once, reports the damaged nodes, and returns the damage. */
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
