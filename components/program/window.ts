/** Keeps a CI job to the stack's maintenance windows. */

import * as pulumi from "@pulumi/pulumi";
import type { PlannedStack } from "../../lib/operations/plan-stack.ts";
import { planStackUntilWindow } from "../../lib/operations/until-window.ts";
import type { RealContext } from "../../lib/rollout/connect.ts";
import { plan } from "../../lib/rollout/plan/plan.ts";
import { isDowngrade } from "../../lib/rollout/plan/window.ts";
import { isJob } from "./log.ts";

/**
 * Leaves the work that waits out of a job's update, and gives its steps the windows, in case one
 * closes meanwhile. A job's preview keeps all work, so that its limits still fit if a window opens
 * before the update.
 */
export async function keepToWindows(
  context: RealContext,
  whole: PlannedStack,
): Promise<PlannedStack> {
  if (!isJob() && !whole.closedWindow) return whole;
  const { maintenance } = whole.stack;
  // The team's checks take the windows from the stack of a run that only reverts.
  const planned = maintenance ? whole : asRevert(whole);
  if (!isJob()) return planned;
  const run = pulumi.runtime.isDryRun() ? planned : await planStackUntilWindow(context, planned);
  if (!maintenance || isDowngrade(planned.plan.work)) return run;
  const cluster = { ...run.declared.cluster, windows: maintenance.windows };
  return { ...run, declared: { ...run.declared, cluster } };
}

function asRevert(planned: PlannedStack): PlannedStack {
  if (!planned.closedWindow) return planned;
  const sources = { ...planned, closedWindow: { ...planned.closedWindow, isRevert: true } };
  const { waiting } = plan(sources).shown;
  return { ...sources, plan: { ...planned.plan, shown: { ...planned.plan.shown, waiting } } };
}
