/**
 * Decides where the Helm releases come among the steps of a run. They usually follow the nodes. A
 * release goes first if it may be the fix for what keeps the nodes from changing.
 */

import { type Baseline, hasChangedRelease, releasesIn } from "../model/baseline.ts";
import type { DeclaredRelease } from "../model/declared.ts";
import { impactOf, type ReleaseOrder } from "../model/plan.ts";
import { hasRegistered, isNodeReady } from "../observe/kubernetes.ts";
import { baselineIn } from "../observe/observe.ts";
import type { Changes } from "./changes.ts";
import { goesBack } from "./halt.ts";
import type { PlanSources } from "./sources.ts";

/** Selects the order. `ReleaseOrder` describes each result. */
export function planReleaseOrder(
  sources: PlanSources,
  changes: Changes,
  createsCluster: boolean,
): ReleaseOrder {
  const { declared, observed, workFacts, editedReleases = [] } = sources;
  const cni = declared.releases.find(({ isCni }) => isCni);
  if (createsCluster && cni) return "new cluster";
  const { api } = observed;
  if (api.state !== "ready") return "before ready";

  const baseline = baselineIn(observed);
  const changed = hasChangedRelease(baseline) ? releasesIn(baseline) : [];
  // Another edit of a release that the rollout has changed is that release's revert or its fix.
  if (editedReleases.some((name) => changed.includes(name))) return "before nodes";

  // Any other release may hang until the nodes have gone back, or have been reinstalled.
  const reinstalls = changes.actions.some(
    (action) => action.phase === "repair" && impactOf(action) === "install",
  );
  const mayGoFirst = !reinstalls && !goesBack(changes, observed) && api.nodes.some(hasRegistered);
  if (mayGoFirst && baseline && mayUnblockRollout(baseline, sources, changes))
    return "before nodes";

  if (changes.actions.length === 0 && !changes.kubernetesUpgrade) return "before ready";
  // A CNI that could not be read counts as healthy, so that the releases wait for the nodes.
  if (workFacts?.isCniHealthy !== false) return "after nodes";
  if (!cni || (mayGoFirst && editedReleases.includes(cni.name))) return "CNI before nodes";
  return api.nodes.some(isNodeReady) ? "after nodes" : "before ready";
}

/** Whether an unfinished rollout may need its releases before it can go on with the nodes. */
function mayUnblockRollout(baseline: Baseline, sources: PlanSources, changes: Changes): boolean {
  if (baseline.joined.length === 0) return false;
  const unfinished = baseline.releases?.filter(({ isRolledOut }) => !isRolledOut) ?? [];
  // The run was only interrupted. The nodes wait for a release whose pods may still be restarting.
  if (!baseline.haltedOn) return unfinished.length > 0;

  // An edit does not count if it cannot be applied yet, because the fix may then be a node's patch.
  // That is an edit behind a failed release, or a chart that may need the new Kubernetes to render.
  const { declared, editedReleases = [], releases } = sources;
  const unrendered =
    releases?.changes.filter(({ effect }) => effect === "unknown" && changes.kubernetesUpgrade) ??
    [];
  const stuck = withDependents(
    [...unfinished, ...unrendered].map(({ name }) => name),
    declared.releases,
  );
  return editedReleases.some((name) => !stuck.includes(name));
}

/** Adds the releases that wait for one of these releases, directly or through others. */
function withDependents(names: readonly string[], inOrder: readonly DeclaredRelease[]): string[] {
  const all = [...names];
  for (const { name, after } of inOrder)
    if (after.some((other) => all.includes(other))) all.push(name);
  return all;
}
