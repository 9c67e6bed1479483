/**
 * Foresees what a halt means for the planned changes. The gates decide for themselves, with the
 * same rules (halt/halt.ts), because the halt may have cleared by then.
 */

import { classifyChange, mayHaltAgain, mayHaveBroken, type NodeTrouble } from "../halt/halt.ts";
import { findRegressions, mayClear } from "../halt/regressions.ts";
import { isRevert } from "../halt/reverts.ts";
import { baselineFor } from "../halt/take-baseline.ts";
import { type Baseline, isHaltStanding, type ProposedChange } from "../model/baseline.ts";
import { hostnamesOf, isControlPlane } from "../model/declared.ts";
import { aboutNodes, type Finding, warning } from "../model/finding.ts";
import type { Plan } from "../model/plan.ts";
import { baselineIn, type Observed } from "../observe/observe.ts";
import type { NodeChanged } from "../stop/stop.ts";
import type { Changes } from "./changes.ts";
import { observedTroubleOf } from "./diagnosis/node-faults.ts";
import { allowedNamesOf, type PlanSources } from "./sources.ts";
import { proposedChangesOf } from "./waiting-repairs.ts";

/** Whether a run undoes something that the unfinished rollout has done to the nodes. */
export function goesBack({ unpaused, kubernetesUpgrade }: Changes, observed: Observed): boolean {
  const baseline = baselineIn(observed);
  if (!baseline) return false;
  const changes = unpaused.flatMap((each) => proposedChangesOf(each, observed));
  return (
    kubernetesUpgrade?.isDowngrade === true || changes.some((change) => isRevert(baseline, change))
  );
}

/** Returns the baseline of a rollout that has halted and may halt again, even after a fix. */
export function haltedBaselineOf(sources: PlanSources): Baseline | undefined {
  const baseline = baselineIn(sources.observed);
  return baseline && mayHaltAgain(baseline, sources.workFacts?.health, allowedNamesOf(sources))
    ? baseline
    : undefined;
}

/** Describes the halt for a plan's first line. Undefined if there is none. */
export function findHalt(sources: PlanSources, changes: Changes): Plan["shown"]["halt"] {
  const baseline = baselineIn(sources.observed);
  if (!baseline) return undefined;
  // A stored halt counts if no comparison has cleared it, and its cause may still be there.
  const hasStoredHalt = isHaltStanding(baseline) && haltedBaselineOf(sources) !== undefined;
  // A run that was interrupted while it waited has stored no halt, so a regression counts too.
  if (!hasStoredHalt && !hasLastingRegression(baseline, sources)) return undefined;
  return { heldBack: [...new Set(hostnamesOf(findHeldBack(baseline, changes, sources.observed)))] };
}

/** Whether the cluster has a regression that will not clear by itself. */
function hasLastingRegression(baseline: Baseline, sources: PlanSources): boolean {
  const health = sources.workFacts?.health;
  if (!health) return false;
  const compared = baselineFor(baseline, health);
  const regressions = findRegressions(compared, health, { allow: allowedNamesOf(sources) });
  return !mayClear(compared, health, regressions, sources.declared.cluster.nodeTimeoutSeconds);
}

/** Lists the changes of nodes that have to wait until a halt has ended. */
export function findHeldBack(
  baseline: Baseline,
  changes: Changes,
  observed: Observed,
): NodeChanged[] {
  const isHeldBack = (change: ProposedChange, trouble?: NodeTrouble) =>
    classifyChange(baseline, change, trouble).type === "held back";
  const ofNodes = changes.unpaused.flatMap((each) => {
    const trouble = observedTroubleOf(each.node, observed);
    return proposedChangesOf(each, observed).filter((change) => isHeldBack(change, trouble));
  });
  const ofKubernetes = proposedUpgradesOf(changes).filter((change) => isHeldBack(change));
  const ofOthers = [...ofNodes, ...ofKubernetes].flatMap(({ hostnames, kind }) =>
    hostnames.map((hostname) => ({ hostname, kind })),
  );
  return [...changes.blamed, ...ofOthers];
}

/** Warns if the user has paused a node that the rollout may have broken. */
export function warnOfPausedSuspects({ paused }: Changes, observed: Observed): Finding[] {
  const hostnames = paused
    .map(({ node }) => node.hostname)
    .filter((hostname) => mayHaveBroken(baselineIn(observed), hostname));
  const message =
    "the rollout has reached this node, but a paused node is not checked. If your edit has " +
    "broken it, this run can break the next node too";
  return hostnames.length > 0 ? [aboutNodes(hostnames, warning(message))] : [];
}

/** Describes kube-proxy's change to another version, unless it follows the changes of nodes. */
function proposedUpgradesOf({ unpaused, kubernetesUpgrade }: Changes): ProposedChange[] {
  if (!kubernetesUpgrade?.onlyKubeProxy) return [];
  const { from, to } = kubernetesUpgrade;
  const hostnames = unpaused.flatMap(({ node }) => (isControlPlane(node) ? node.hostname : []));
  return [{ kind: "kubernetes", hostnames, replaced: [from], set: [to] }];
}
