import type { ReadContext } from "../../../lib/rollout/model/context.ts";
import type { Declared } from "../../../lib/rollout/model/declared.ts";
import { observeRun } from "../../../lib/rollout/observe-run.ts";
import { type PlannedRun, plan } from "../../../lib/rollout/plan/plan.ts";

/** Observes the cluster and plans a run, as `planStack` does for a stack without apps. */
export async function planRun(
  context: ReadContext,
  declared: Declared,
  mode: "up" | "preview",
): Promise<PlannedRun> {
  const sources = await observeRun(context, declared, mode);
  return { ...sources, plan: plan(sources) };
}
