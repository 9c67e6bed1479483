/** Plans the run of a CI job while no maintenance window is open. plan/window.ts has the rules. */

import type { ReadContext } from "./model/context.ts";
import { observeRun } from "./observe-run.ts";
import { type PlannedRun, plan } from "./plan/plan.ts";
import type { PlanSources } from "./plan/sources.ts";
import { declareUntilWindow, isQuiet } from "./plan/window.ts";

/**
 * Returns a run without the work that waits, which its plan still shows. If the nodes' work cannot
 * be left out, it stays, and the `window` gate stops the run at its first disruption.
 */
export async function planUntilWindow(
  context: ReadContext,
  whole: PlannedRun,
): Promise<PlannedRun> {
  const { work, shown, prevented } = whole.plan;
  const { waiting } = shown;
  if (!waiting || prevented.refusals.length > 0) return whole;
  const goesAhead = (name = "") => !waiting.releases.includes(name);
  const withoutReleases: PlanSources = {
    ...whole,
    editedReleases: whole.editedReleases?.filter(goesAhead),
    editedObjects: whole.editedObjects?.filter(({ name }) => !waiting.objects.includes(name)),
    releases: whole.releases && {
      changes: whole.releases.changes.filter(({ name }) => goesAhead(name)),
      findings: whole.releases.findings.filter(({ release }) => goesAhead(release)),
    },
  };
  const planned = (sources: PlanSources): PlannedRun => {
    const rest = plan(sources);
    return { ...sources, plan: { ...rest, shown: { ...rest.shown, waiting } } };
  };

  // A blocked node needs the user's decision, which a declaration of its present state would hide.
  const mayLeaveOut =
    (waiting.upgradesKubernetes || waiting.hostnames.length > 0) &&
    prevented.blocked.every(({ release }) => release);
  for (const declared of mayLeaveOut ? declareUntilWindow(whole, work) : []) {
    const nodes = await observeRun(context, declared, whole.mode, whole.confirmed);
    const run = planned({ ...withoutReleases, ...nodes });
    const { refusals, blocked } = run.plan.prevented;
    const isPrevented = refusals.length > 0 || blocked.length > prevented.blocked.length;
    if (!isPrevented && isQuiet(run, run.plan.work)) return run;
  }
  return planned(withoutReleases);
}
