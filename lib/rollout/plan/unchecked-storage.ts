/** Adds to a plan the storage that no gate checks. */

import type { ReadContext } from "../model/context.ts";
import type { Plan } from "../model/plan.ts";
import { orUnknown } from "../model/wait.ts";
import type { Observed } from "../observe/observe.ts";
import { describeIgnoredStorage } from "../observe/storage/checks.ts";

/** Names what a label excludes, even without work, so that the label is not forgotten. */
export async function addUncheckedStorage<Run extends { plan: Plan; observed: Observed }>(
  context: ReadContext,
  run: Run,
): Promise<Run> {
  const { api } = run.observed;
  if (api.state !== "ready") return run;
  const ignored = await orUnknown(describeIgnoredStorage(context.kubernetes(api.address)));
  return { ...run, plan: { ...run.plan, uncheckedStorage: ignored ?? [] } };
}
