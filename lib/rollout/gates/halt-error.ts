/** The error of a rollout that has stopped: what has failed, on which nodes, and the ways out. */

import { allowSetting } from "../../config/allow.ts";
import { controlPlaneVersionsIn } from "../../machine-config/kubernetes-versions.ts";
import { truncate } from "../../util/redact.ts";
import { isOlder, isPatchDowngrade } from "../../util/versions.ts";
import {
  allowAdvice,
  describeChanged,
  describeFault,
  formatRevert,
  maxListed,
  risksData,
  selectNamed,
} from "../format/health.ts";
import { nameOfFault } from "../health/faults.ts";
import { isReverted } from "../health/halt.ts";
import { baselineFor, findDamage, type Regression } from "../health/regressions.ts";
import type { Baseline, RecordedChange } from "../model/baseline.ts";
import { hostnameIn } from "../model/conditions.ts";
import { allowedIn, type Context } from "../model/context.ts";
import { type NodeRef, nameOf } from "../model/declared.ts";
import type { Halt, Revert } from "../model/events.ts";
import { findNode } from "../model/node-names.ts";
import { isUnverified } from "../model/node-state.ts";
import { AdvisedError, orUnknown, RolloutError, runbook } from "../model/wait.ts";
import { readBaseline } from "../observe/baseline.ts";
import { explainNodes } from "../observe/causes.ts";
import { readClusterHealth } from "../observe/cluster-health.ts";
import { anyApiServer, listNodes } from "../observe/kubernetes.ts";
import { cordonAdvice, rebuildAdvice } from "./storage.ts";

const startingAdvice =
  "Those pods may still be starting. Run this again, or raise phoebe:nodeTimeout if they always " +
  "take that long.";
const revertedAdvice =
  "Every change of this rollout has been undone, so this needs a repair by hand.";

/** The failure of a comparison. Its message is complete. */
class HaltError extends AdvisedError {}

/**
 * Builds the error, and reports the halt, and the changed nodes that it has damaged.
 *
 * @param recovering - The regressions of storage that have not stalled. They are offered no name.
 */
export async function haltError(
  context: Context,
  peers: readonly NodeRef[],
  regressions: readonly Regression[],
  recovering: readonly Regression[],
): Promise<AdvisedError> {
  const [kubeNodes = [], baseline] = await Promise.all([
    orUnknown(anyApiServer(context).then(listNodes)),
    orUnknown(anyApiServer(context).then(readBaseline)),
  ]);
  const changes = baseline?.changes ?? [];
  const places = regressions.flatMap(({ subject, hostnames }) => hostnames ?? hostnameIn(subject));
  for (const hostname of new Set(changes.map((change) => change.hostname)))
    if (places.includes(hostname)) context.report({ type: "damaged", hostname });

  const listed = regressions.slice(0, maxListed);
  const affected = peers.filter(({ hostname }) =>
    listed.some(({ subject }) => hostnameIn(subject) === hostname),
  );
  const unverified = peers.filter((node) => isUnverified(findNode(kubeNodes, node)));
  const facts = new Set([
    ...listed.map(describeFault),
    ...unverified.map((node) => `${nameOf(node)} has not passed verification`),
    ...(await explainNodes(context, affected)),
  ]);
  const listedFacts = [...facts].map((fact) => truncate(fact, 400));
  const lines = [
    "The rollout is halted. This was healthy when it began:",
    ...listedFacts.map((fact) => `- ${fact}`),
    regressions.length > maxListed && `- and ${regressions.length - maxListed} more`,
  ];

  // An unverified node may not have got what was sent to it.
  const hasGoneBack = baseline && isReverted(baseline) && unverified.length === 0;
  const changed = !hasGoneBack && describeChanged({ changes });
  const stalled = regressions.filter((regression) => !recovering.includes(regression));
  if (stalled.length === 0) return errorOf([...lines, rebuildAdvice, changed]);
  // A second timeout has passed by the end of the next run, which then no longer says this.
  const areStarting = stalled.every(
    ({ startingSince = -Infinity }) =>
      context.clock.now() - startingSince < 2 * context.cluster.nodeTimeoutSeconds,
  );
  // An unverified node is cordoned on purpose.
  const cordons = unverified.length > 0 ? "" : cordonAdvice(kubeNodes);
  const revert = hasGoneBack ? undefined : await offerRevert(context, peers, baseline);
  if (revert) reportHalt(context, stalled, { faults: listedFacts, changes, areStarting });
  return errorOf([
    ...lines,
    areStarting && startingAdvice,
    cordons.trim(),
    ...(revert ? formatRevert(revert) : []),
    !!hasGoneBack && revertedAdvice,
    affected.length > 0 && "A node that is beyond repair for now can be paused instead.",
    allowAdvice(stalled, context.overrides.allow),
    `See ${runbook.regression}.`,
    changed,
  ]);
}

/** Reports a halt for the ending of the run, with the names that let the rollout go on. */
function reportHalt(
  context: Context,
  stalled: readonly Regression[],
  { faults, changes, areStarting }: Pick<Halt, "faults" | "changes" | "areStarting">,
): void {
  const named = selectNamed(stalled);
  const halt = {
    faults,
    changes: changes.map(({ hostname, kind }) => ({ hostname, kind })),
    areStarting,
    allow:
      named.length > 0 ? allowSetting(named.map(nameOfFault), context.overrides.allow) : undefined,
    risksData: risksData(named),
  };
  context.report({ type: "halted", halt });
}

const errorOf = (lines: readonly (string | false)[]) =>
  new HaltError(lines.filter(Boolean).join("\n"));

/**
 * Runs a part of a rollout. If it fails, the error says which nodes were already changed, and begins
 * with what has broken there. That may have closed a disruption budget, or failed a health check,
 * and so have stopped the run before its next comparison.
 *
 * @param options.peers - The nodes to compare. None for work that may be the way back already.
 * @param options.lead - What introduces the changed nodes. The default is "Changed so far".
 */
export async function explainingFailure<T>(
  context: Context,
  { peers, lead }: { readonly peers: readonly NodeRef[]; readonly lead?: string },
  work: () => Promise<T>,
): Promise<T> {
  try {
    return await work();
  } catch (error) {
    const isExplained = error instanceof HaltError || context.signal.aborted;
    if (!(error instanceof RolloutError) || isExplained) throw error;
    const baseline = await orUnknown(anyApiServer(context).then(readBaseline));
    if (!baseline?.changes.length) throw error;
    const damage = peers.length > 0 ? await orUnknown(reportDamage(context, peers, baseline)) : [];
    const lines = [...(damage ?? []), error.message, describeChanged(baseline, lead)];
    throw new RolloutError(lines.join("\n"));
  }
}

/** Reads the cluster once. Reports the damaged nodes and the way back, and describes the damage. */
async function reportDamage(
  context: Context,
  peers: readonly NodeRef[],
  stored: Baseline,
): Promise<string[]> {
  const health = await readClusterHealth(context, await anyApiServer(context), peers);
  const damage = findDamage(baselineFor(stored, health), health, {
    allow: allowedIn(context),
    startSeconds: context.cluster.nodeTimeoutSeconds,
  });
  if (damage.length === 0) return [];
  const damaged = [...new Set(damage.flatMap(({ hostnames }) => hostnames))];
  for (const hostname of damaged) context.report({ type: "damaged", hostname });
  if (!isReverted(stored)) await offerRevert(context, peers, stored);
  return [
    `${damaged.join(", ")} became unhealthy during this rollout, which may be the cause of this stop:`,
    ...damage.slice(0, maxListed).map((each) => `- ${truncate(describeFault(each), 400)}`),
  ];
}

/**
 * Reports how to undo a rollout that has done damage, for the ending of the run.
 *
 * @param known - The baseline, if the caller has it. The damage may have taken the API down.
 * @returns Undefined if no edit is known to have reached a node. A reboot cannot be reverted.
 */
export async function offerRevert(
  context: Context,
  peers: readonly NodeRef[],
  known?: Baseline,
): Promise<Revert | undefined> {
  const { changes = [] } =
    known ?? (await orUnknown(anyApiServer(context).then(readBaseline))) ?? {};
  if (changes.every(({ kind }) => kind === "reboot")) return undefined;
  const revert = await findRevert(context, peers, changes);
  context.report({ type: "revertible", revert });
  return revert;
}

/** Finds the versions of Talos and Kubernetes that the rollout has replaced. */
async function findRevert(
  context: Context,
  peers: readonly NodeRef[],
  changes: readonly RecordedChange[],
): Promise<Revert> {
  const upgradesOf = async ({ hostname, address }: NodeRef, kind: "talos" | "kubernetes") => {
    // A later change may have replaced a version that was broken already.
    const change = changes.find((each) => each.kind === kind && each.hostname === hostname);
    const [system] = (change && (await orUnknown(context.talos.systemStates([address])))) ?? [];
    if (!change || !system) return [];
    const running =
      kind === "talos" ? [system.talosVersion] : controlPlaneVersionsIn([system.active]);
    // A replaced image is `<schematic>:<version>`.
    const replaced = change.replaced.map((id) => id.slice(id.lastIndexOf(":") + 1));
    return running.flatMap((to) =>
      replaced.filter((from) => isOlder(from, to)).map((from) => ({ kind, from, to })),
    );
  };
  const byNode = peers.flatMap((node) => [
    upgradesOf(node, "talos"),
    upgradesOf(node, "kubernetes"),
  ]);
  const upgrades = (await Promise.all(byNode)).flat();
  const patches = upgrades.filter(({ from, to }) => isPatchDowngrade(to, from));
  const running = [...new Set(patches.map(({ to }) => to))];
  const needed = running.map((version) => `downgrade/${version}`);
  const names = [
    ...context.overrides.allow,
    ...needed.filter((name) => !allowedIn(context).includes(name)),
  ];
  return {
    running,
    previous: Object.fromEntries(patches.map(({ kind, from }) => [`${kind}Version`, from])),
    allow: names.length > 0 ? allowSetting(names) : undefined,
    isPartial: patches.length < upgrades.length,
  };
}
