/** Managed Helm releases, and what Pulumi's Kubernetes provider and phoebe's hook do to them. */

import { recordRelease } from "../../../lib/rollout/gates/baseline.ts";
import { hasChangedRelease } from "../../../lib/rollout/model/baseline.ts";
import type { Context } from "../../../lib/rollout/model/context.ts";
import type { ReleaseSpec } from "../../../lib/rollout/model/declared.ts";
import { trackNode } from "../../../lib/rollout/model/events.ts";
import { createsCluster } from "../../../lib/rollout/model/plan.ts";
import { baselineIn } from "../../../lib/rollout/observe/observe.ts";
import type { PlannedRun } from "../../../lib/rollout/plan/plan.ts";
import { type PlannedStep, stepsOf } from "../../../lib/rollout/plan/steps.ts";

/** A release in the namespace `apps`. Its workloads are those whose `release` is its name. */
export interface SimulatedRelease extends ReleaseSpec {
  /** What Helm does to the cluster in the next run. Absent if the release's files are applied. */
  edit?: () => unknown;
}

/** Lists a run's steps one after another, with the releases where `TalosCluster` puts them. */
export function stepsWithReleases(
  { declared, plan, observed }: PlannedRun,
  releases: readonly SimulatedRelease[],
  runId: string,
): PlannedStep[] {
  const edited = releases.filter(({ edit }) => edit).map(({ name }) => name);
  const steps = stepsOf(declared, plan, runId, edited);
  const first = hasChangedRelease(baselineIn(observed))
    ? steps.filter(({ input }) => input.kind === "release")
    : [];
  return [...new Set([...first, ...steps])];
}

/** Applies a release's edit, if it has one. Like Helm without `--wait`, it returns at once. */
export async function applyEdit(
  context: Context,
  { declared, plan }: PlannedRun,
  release: SimulatedRelease | undefined,
) {
  if (!release?.edit) return;
  const peers = createsCluster(plan.work) ? [] : declared.nodes.filter(({ paused }) => !paused);
  await trackNode(context, release.name, async (tracked) => {
    await recordRelease(tracked, peers, release.name);
    tracked.report({
      type: "changed",
      change: { type: "release", version: "1.0.0", isInstall: false },
    });
  });
  release.edit();
  release.edit = undefined;
}
