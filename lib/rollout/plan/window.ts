/**
 * Decides which work waits for the next maintenance window, and what a CI job applies until then.
 * Such a job gets a declaration without that work, so every step, and Pulumi's record of it, is
 * that of an ordinary run. A window that closes during a run is left to gates/window.ts.
 */

import { mayAlterManifests } from "../../machine-config/bootstrap-manifests.ts";
import { keepKubernetesVersions, versionIn } from "../../machine-config/kubernetes-versions.ts";
import { changesBetween } from "../../machine-config/parse.ts";
import { unfinishedReleasesIn } from "../halt/open-tests.ts";
import { type Baseline, hasHalted, releasesIn, testsIn } from "../model/baseline.ts";
import { type Declared, isControlPlane, type NodeSpec } from "../model/declared.ts";
import { isUnverified } from "../model/node-state.ts";
import {
  type Action,
  impactOf,
  type ReleaseChange,
  type Waiting,
  type Work,
} from "../model/plan.ts";
import { baselineIn, type ConfiguredNode, isNewCluster, nodeObjectOf } from "../observe/observe.ts";
import { runningNodes } from "../observe/running.ts";
import { type Changes, planChanges } from "./changes.ts";
import { goesBack } from "./held-back.ts";
import { noConfig } from "./interim-config.ts";
import { knownSchematicsOf, type PlanSources } from "./sources.ts";

type NodeWork = Pick<Work, "actions" | "kubernetesUpgrade">;

/** Whether a release's change may take pods down. */
export const disruptsPods = ({ effect }: ReleaseChange) =>
  effect === "unknown" ||
  (effect !== "next-install" &&
    effect.some(({ type }) => type === "restarts" || type === "deletes"));

/** Lists the releases and objects whose next change repairs or undoes an unfinished rollout. */
export const listAppsInHand = (baseline: Baseline | undefined) =>
  hasHalted(baseline) ? releasesIn(baseline) : unfinishedReleasesIn(baseline);

/** Whether nodes are only disrupted in order to go back to an earlier version, which never waits. */
export function isDowngrade({ actions, kubernetesUpgrade }: NodeWork): boolean {
  const downgraded = actions
    .filter((action) => action.type === "upgrade" && action.isDowngrade)
    .map(({ hostname }) => hostname);
  const others = actions.filter((each) => disrupts(each) && !downgraded.includes(each.hostname));
  if (!kubernetesUpgrade) return downgraded.length > 0 && others.length === 0;
  // Another version of Kubernetes restarts services on every node, and reboots none.
  return !!kubernetesUpgrade.isDowngrade && others.every((each) => impactOf(each) === "restart");
}

/** Lists the work that a CI job does not begin now. Undefined if there is none. */
export function findWaiting(sources: PlanSources, changes: Changes): Waiting | undefined {
  const { closedWindow, observed } = sources;
  // A new cluster has nothing to disrupt.
  if (!closedWindow || isNewCluster(observed)) return undefined;
  const { opensAt, isRevert, restartedObjects = [], revertedReleases = [] } = closedWindow;
  const nodesGoAhead = isRevert || isDowngrade(changes) || goesBack(changes, observed);
  const reverted = [...revertedReleases, ...(closedWindow.revertedObjects ?? [])];
  const goAhead = [...listAppsInHand(baselineIn(observed)), ...reverted];
  const waits = (name: string) => !goAhead.includes(name);
  const waiting = {
    opensAt,
    hostnames: nodesGoAhead ? [] : listDisrupted(sources, changes),
    upgradesKubernetes: !nodesGoAhead && changes.kubernetesUpgrade !== undefined,
    releases: listRestarted(sources).filter(waits),
    areReleasesUnchecked: sources.releases === undefined,
    objects: restartedObjects.filter(waits),
  };
  const { hostnames, upgradesKubernetes, objects } = waiting;
  if (!upgradesKubernetes && [...hostnames, ...waiting.releases, ...objects].length === 0)
    return undefined;
  // A change whose dry run has left a doubt may need the work that waits.
  const doubted = (sources.releases?.changes ?? [])
    .filter(({ name, effect }) => effect !== "next-install" && waits(name))
    .map(({ name }) => name)
    .filter((name) =>
      sources.releases?.findings.some(({ release, check }) => release === name && !check),
    );
  return { ...waiting, releases: [...new Set([...waiting.releases, ...doubted])] };
}

function listRestarted({ declared, releases, editedReleases = [], absentApps = [] }: PlanSources) {
  if (releases) return releases.changes.filter(disruptsPods).map(({ name }) => name);
  return declared.releases
    .filter(({ name, isManaged }) => isManaged && !absentApps.includes(`release ${name}`))
    .map(({ name }) => name)
    .filter((name) => editedReleases.includes(name));
}

const disrupts = (action: Action) => ["restart", "reboot", "upgrade"].includes(impactOf(action));

/** Lists the nodes that a change disrupts, except those whose change has already begun. */
function listDisrupted(sources: PlanSources, { actions }: NodeWork): string[] {
  const { declared, observed } = sources;
  // The run then restarts the pods of Talos's manifests, such as kube-proxy's.
  const editsManifests = runningNodes(declared, observed)
    .filter(({ node }) => isControlPlane(node))
    .filter(({ node, observedNode }) =>
      changesBetween(observedNode.active, node.machineConfig).some(mayAlterManifests),
    )
    .map(({ node }) => node.hostname);
  return declared.nodes
    .filter((node) => !isUnverified(nodeObjectOf(observed, node)))
    .map(({ hostname }) => hostname)
    .filter((hostname) =>
      actions.some(
        (action) =>
          action.hostname === hostname && (disrupts(action) || editsManifests.includes(hostname)),
      ),
    );
}

/** Whether a run with this work would begin no disruption of a node. */
export const isQuiet = (sources: PlanSources, work: NodeWork) =>
  !work.kubernetesUpgrade && listDisrupted(sources, work).length === 0;

/**
 * Returns declarations without the nodes' waiting work, from the fullest to the most cautious. The
 * first keeps the running versions, and has the edits that are applied live. The second has no edit.
 * Empty if the rollout is in a state that only its gates can judge.
 */
export function declareUntilWindow(sources: PlanSources, work: NodeWork): Declared[] {
  const { declared, observed } = sources;
  const baseline = baselineIn(observed);
  if (hasHalted(baseline) || testsIn(baseline, "manifests").length > 0) return [];
  const running = runningNodes(declared, observed).filter(({ node }) => !node.paused);
  const schematics = knownSchematicsOf(sources);

  const kubernetesVersion = work.kubernetesUpgrade?.from ?? declared.kubernetesVersion;
  const machines = new Map(
    running
      .filter(({ node }) => !isUnverified(nodeObjectOf(observed, node)))
      .map(({ node, observedNode }) => [node.hostname, observedNode]),
  );
  const nodes = declared.nodes.map((node) => {
    const machine = machines.get(node.hostname);
    if (machine) return withRunningVersions(node, machine, schematics);
    if (!work.kubernetesUpgrade) return node;
    const machineConfig = keepKubernetesVersions(node.machineConfig, noConfig, kubernetesVersion);
    return { ...node, machineConfig };
  });
  const withEdits = { ...declared, kubernetesVersion, nodes };
  const withoutEditsOf = (hostnames: readonly string[]): Declared => ({
    ...withEdits,
    nodes: nodes.map((node) => {
      const machine = hostnames.includes(node.hostname) && machines.get(node.hostname);
      return machine ? { ...node, machineConfig: machine.active } : node;
    }),
  });

  const held = listWaitingEdits({ ...sources, declared: withEdits }, work);
  const fullest = withoutEditsOf(held);
  // A new node would get an edit before the control plane has it.
  if (work.actions.some((action) => impactOf(action) === "install"))
    return held.length > 0 ? [] : [fullest];
  return [fullest, withoutEditsOf([...machines.keys()])];
}

function withRunningVersions(
  node: NodeSpec,
  { talosVersion, schematicId, reportedSchematic, active }: ConfiguredNode,
  schematics: ReadonlyMap<string, string>,
): NodeSpec {
  const installerImage = node.installerImage
    .replace(node.schematicId, schematicId)
    .replace(`:${node.talosVersion}`, `:${talosVersion}`);
  const config = node.machineConfig.replaceAll(node.installerImage, installerImage);
  const kubelet = versionIn(active, "kubelet");
  return {
    ...node,
    talosVersion,
    schematicId,
    schematic: schematics.get(schematicId) ?? reportedSchematic ?? "",
    installerImage,
    machineConfig: kubelet ? keepKubernetesVersions(config, active, kubelet) : config,
  };
}

/**
 * Lists the nodes whose edit waits. An edit is never split, because its parts may need each other.
 * It waits if it disrupts its node, comes with a new image, or shares a setting with an edit that
 * waits, which the nodes may need to agree on.
 *
 * @param sources - Its declaration has the running versions.
 * @param whole - The work that the user's files ask for.
 */
function listWaitingEdits(sources: PlanSources, whole: NodeWork): string[] {
  const withImage = whole.actions.filter((each) => each.type === "upgrade" && each.changes?.length);
  const waiting = new Set([
    ...listDisrupted(sources, planChanges(sources)),
    ...withImage.map(({ hostname }) => hostname),
  ]);
  const edits = new Map(
    runningNodes(sources.declared, sources.observed).map(({ node, observedNode }) => [
      node.hostname,
      new Set(
        changesBetween(observedNode.active, node.machineConfig).map(({ path }) => String(path)),
      ),
    ]),
  );
  // A Set also iterates over the entries that are added meanwhile.
  for (const hostname of waiting)
    for (const [other, paths] of edits)
      if (!paths.isDisjointFrom(edits.get(hostname) ?? new Set())) waiting.add(other);
  return [...waiting];
}
