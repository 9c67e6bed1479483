/** The error of a halted rollout: what has failed, on which nodes, and the ways out. */

import { allowSetting } from "../../config/allow.ts";
import { controlPlaneVersionsIn } from "../../machine-config/kubernetes-versions.ts";
import { truncate } from "../../util/redact.ts";
import { isPatchDowngrade } from "../../util/versions.ts";
import { allowAdvice, describeFault, maxListed } from "../format/health.ts";
import type { Regression } from "../health/regressions.ts";
import type { RecordedChange } from "../model/baseline.ts";
import { hostnameIn } from "../model/conditions.ts";
import { allowedIn, type Context } from "../model/context.ts";
import { type NodeRef, nameOf } from "../model/declared.ts";
import { isUnverified } from "../model/node-state.ts";
import { AdvisedError, orUnknown, runbook } from "../model/wait.ts";
import { readBaseline } from "../observe/baseline.ts";
import { explainNodes } from "../observe/causes.ts";
import { anyApiServer, findNode, listNodes } from "../observe/kubernetes.ts";
import { cordonAdvice, rebuildAdvice } from "./storage.ts";

const startingAdvice =
  "Those pods are still starting. Run this again, or raise phoebe:nodeTimeout if they always " +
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
  const [kubeNodes = [], { changes = [] } = {}] = await Promise.all([
    orUnknown(anyApiServer(context).then(listNodes)),
    orUnknown(anyApiServer(context).then(readBaseline)),
  ]);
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
  const { previous, downgrades } = await findRevert(context, peers, changes);
  // A reboot cannot be reverted.
  if (changes.some(({ kind }) => kind !== "reboot")) {
    const names = [...context.overrides.allow, ...downgrades];
    const halt = {
      faults: [...facts].map((fact) => truncate(fact, 400)),
      changes: changes.map(({ hostname, kind }) => ({ hostname, kind })),
      areStarting,
      previous,
      allow: names.length > 0 ? allowSetting(names) : undefined,
    };
    context.report({ type: "halted", halt });
  }
  const revert = [
    areStarting ? "If they are stuck, revert the change" : "Revert the change",
    downgrades.length > 0 && `and add ${downgrades.join(" and ")} to phoebe:allow`,
    affected.length > 0 && "or pause the node",
  ];
  return errorOf([
    ...lines,
    areStarting && startingAdvice,
    `${cordons}${revert.filter(Boolean).join(", ")}. See ${runbook.regression}.`,
    allowAdvice(stalled, context.overrides.allow),
  ]);
}

const errorOf = (lines: readonly (string | false)[]) =>
  new AdvisedError(lines.filter(Boolean).join("\n"));

/**
 * Finds the versions of Talos and Kubernetes that the rollout has replaced, and the names that a
 * revert needs because it takes back a patch version.
 */
async function findRevert(
  context: Context,
  peers: readonly NodeRef[],
  changes: readonly RecordedChange[],
) {
  const upgradesOf = async (kind: "talos" | "kubernetes") => {
    const change = changes.findLast((each) => each.kind === kind);
    const node = peers.find(({ hostname }) => hostname === change?.hostname);
    const [system] = (node && (await orUnknown(context.talos.systemStates([node.address])))) ?? [];
    if (!change || !system) return [];
    const running =
      kind === "talos" ? [system.talosVersion] : controlPlaneVersionsIn([system.active]);
    // A replaced image is `<schematic>:<version>`.
    const replaced = change.replaced.map((id) => id.slice(id.lastIndexOf(":") + 1));
    return running.flatMap((to) =>
      replaced.filter((from) => isPatchDowngrade(to, from)).map((from) => ({ kind, from, to })),
    );
  };
  const upgrades = (await Promise.all([upgradesOf("talos"), upgradesOf("kubernetes")])).flat();
  const names = new Set(upgrades.map(({ to }) => `downgrade/${to}`));
  return {
    previous: Object.fromEntries(upgrades.map(({ kind, from }) => [`${kind}Version`, from])),
    downgrades: [...names].filter((name) => !allowedIn(context).includes(name)),
  };
}
