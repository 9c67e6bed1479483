/** Stands in for lib/releases/plan.ts, which needs Helm: renders the edited releases, and checks them. */

import { findHastyCniUpdates, lostMemberFinder } from "../../../lib/rollout/gates/cni-update.ts";
import { allowedIn, type ReadContext } from "../../../lib/rollout/model/context.ts";
import { aboutRelease, applyOverrides } from "../../../lib/rollout/model/finding.ts";
import { orUnknown } from "../../../lib/rollout/model/wait.ts";
import type { PlanSources } from "../../../lib/rollout/plan/sources.ts";
import type { ObjectUpdate } from "../../../lib/rollout/validation/cni-update.ts";
import type { Cluster } from "../model/cluster.ts";
import { charts, type SimulatedRelease } from "../model/releases.ts";

/** Returns a release's DaemonSets before and after its edit. An edit without a chart is a new version. */
function renderDaemonSets({ workloads }: Cluster, release: SimulatedRelease): ObjectUpdate[] {
  const { name, chart, maxUnavailable } = release;
  return workloads
    .list("daemonsets")
    .filter(({ metadata }) => `apps/${metadata.annotations["meta.helm.sh/release-name"]}` === name)
    .map(({ metadata, spec: { template } }) => {
      const before = { apiVersion: "apps/v1", kind: "DaemonSet", metadata, spec: { template } };
      const version = chart ? charts[chart] : template.spec.version + 1;
      const spec = {
        template: { spec: { ...template.spec, version } },
        ...(maxUnavailable && { updateStrategy: { rollingUpdate: { maxUnavailable } } }),
      };
      return { before, object: { ...before, spec } };
    });
}

/** Returns what a plan finds about the releases that have an edit. */
export async function planEditedReleases(
  context: ReadContext,
  cluster: Cluster,
  releases: readonly SimulatedRelease[],
  { observed: { api }, allowedForRun }: PlanSources,
): Promise<PlanSources["releases"]> {
  const edited = releases.filter(({ edit }) => edit);
  if (api.state !== "ready" || edited.length === 0) return undefined;
  const check = async (release: SimulatedRelease) => {
    const updates = renderDaemonSets(cluster, release);
    const client = context.kubernetes(api.address);
    const findings = await orUnknown(
      findHastyCniUpdates(client, updates, "the values", lostMemberFinder(context)),
    );
    return (findings ?? []).map((each) => aboutRelease(release.name, each));
  };
  const findings = (await Promise.all(edited.map(check))).flat();
  const allowed = { allow: allowedIn(context), allowedForRun };
  // Only the windows depend on what a release's change restarts.
  const changes = (context.cluster.windows ? edited : []).map(({ name, keepsPods }) => ({
    name,
    from: "1.0.0",
    to: "1.0.0",
    values: [],
    effect: [{ type: keepsPods ? "changes" : "restarts", object: "its workload" } as const],
  }));
  return { changes, findings: applyOverrides(findings, allowed) };
}
