/** The error of a halted rollout: what has failed, on which nodes, and the ways out. */

import { allowSetting } from "../../config/allow.ts";
import { controlPlaneVersionsIn } from "../../machine-config/kubernetes-versions.ts";
import { truncate } from "../../util/redact.ts";
import { isOlder, isPatchDowngrade } from "../../util/versions.ts";
import {
  allowAdvice,
  describeFault,
  formatRevert,
  maxListed,
  risksData,
  selectNamed,
} from "../format/health.ts";
import { nameOfFault } from "../health/faults.ts";
import type { Regression } from "../health/regressions.ts";
import type { Baseline, RecordedChange } from "../model/baseline.ts";
import { hostnameIn } from "../model/conditions.ts";
import { allowedIn, type Context } from "../model/context.ts";
import { type NodeRef, nameOf } from "../model/declared.ts";
import type { Revert } from "../model/events.ts";
import { isUnverified } from "../model/node-state.ts";
import { AdvisedError, orUnknown, runbook } from "../model/wait.ts";
import { readBaseline } from "../observe/baseline.ts";
import { explainNodes } from "../observe/causes.ts";
import { anyApiServer, findNode, listNodes } from "../observe/kubernetes.ts";
import { cordonAdvice, rebuildAdvice } from "./storage.ts";

const startingAdvice =
  "Those pods may still be starting. Run this again, or raise phoebe:nodeTimeout if they always " +
  "take that long.";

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
  const lines = [
    "The rollout is halted. This was healthy when it began:",
    ...[...facts].map((line) => `- ${truncate(line, 400)}`),
    regressions.length > maxListed && `- and ${regressions.length - maxListed} more`,
  ];

  const stalled = regressions.filter((regression) => !recovering.includes(regression));
  if (stalled.length === 0) return errorOf([...lines, rebuildAdvice]);
  // A second timeout has passed by the end of the next run, which then no longer says this.
  const areStarting = stalled.every(
    ({ startingSince = -Infinity }) =>
      context.clock.now() - startingSince < 2 * context.cluster.nodeTimeoutSeconds,
  );
  // An unverified node is cordoned on purpose.
  const cordons = unverified.length > 0 ? "" : cordonAdvice(kubeNodes);
  const revert = await offerRevert(context, peers, baseline);
  if (revert) {
    const named = selectNamed(stalled);
    const halt = {
      faults: [...facts].map((fact) => truncate(fact, 400)),
      changes: changes.map(({ hostname, kind }) => ({ hostname, kind })),
      areStarting,
      allow:
        named.length > 0
          ? allowSetting(named.map(nameOfFault), context.overrides.allow)
          : undefined,
      risksData: risksData(named),
    };
    context.report({ type: "halted", halt });
  }
  return errorOf([
    ...lines,
    areStarting && startingAdvice,
    cordons.trim(),
    ...(revert ? formatRevert(revert) : []),
    affected.length > 0 && "A node that is beyond repair for now can be paused instead.",
    allowAdvice(stalled, context.overrides.allow),
    `See ${runbook.regression}.`,
  ]);
}

const errorOf = (lines: readonly (string | false)[]) =>
  new AdvisedError(lines.filter(Boolean).join("\n"));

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
