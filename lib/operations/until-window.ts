/** What a closed maintenance window means for a stack's releases and objects. */

import { findCollection } from "../clients/kubernetes/discovery.ts";
import { identityOf, type KubernetesObject, type Manifests } from "../config/apps/types.ts";
import type { AppsApi } from "../releases/api.ts";
import { dryRun } from "../releases/edited-objects.ts";
import { held } from "../releases/observe.ts";
import type { RealContext } from "../rollout/connect.ts";
import type { Waiting } from "../rollout/model/plan.ts";
import { attempt } from "../rollout/model/wait.ts";
import { planUntilWindow } from "../rollout/until-window.ts";
import { RetryableError } from "../util/errors.ts";
import type { PlannedStack } from "./plan-stack.ts";

/** Returns a stack's run without the work that waits for the next window. */
export async function planStackUntilWindow(
  context: RealContext,
  whole: PlannedStack,
): Promise<PlannedStack> {
  const { stack, apps, observed, plan, records, absentApps = [] } = whole;
  const { waiting } = plan.shown;
  if (!waiting || plan.prevented.refusals.length > 0) return whole;
  const run = await planUntilWindow(context, whole);
  const releases = new Map(
    [...apps.releases].map(([name, each]) => [
      name,
      waiting.releases.includes(name) ? held(each) : each,
    ]),
  );
  const api = observed.api.state === "ready" ? context.kubernetes(observed.api.address) : undefined;
  const heldObjects = api ? await listHeldObjects(api, stack.manifests, waiting) : [];
  const isLeftOut = (name: string) => heldObjects.includes(name) && absentApps.includes(name);
  const manifests = stack.manifests.map((group) => ({
    ...group,
    objects: group.objects.filter((object) => !isLeftOut(identityOf(object))),
  }));
  const declaredApps = run.declared.apps.filter((name) => !isLeftOut(name));
  return {
    ...whole,
    ...run,
    declared: { ...run.declared, apps: declaredApps },
    stack: { ...stack, manifests },
    apps: { ...apps, releases, heldObjects },
    // The stack has not passed these files yet, which a stack that follows it has to know.
    records: { ...records, finished: records?.lastFinished },
  };
}

/**
 * Names the objects that stay as they are. A folder is applied whole, because a workload and its
 * ConfigMap may have to match. It waits if it restarts pods, or needs a release that waits.
 */
async function listHeldObjects(api: AppsApi, groups: readonly Manifests[], waiting: Waiting) {
  const isAccepted = async (object: KubernetesObject) => {
    const [collection, result] = await Promise.all([
      attempt(findCollection(api, object)),
      attempt(dryRun(api, object)),
    ]);
    return collection && ![collection, result].some((each) => each instanceof RetryableError);
  };
  const waits = async ({ objects, release = "", createOnly }: Manifests) => {
    if (createOnly) return false;
    if (objects.some((object) => waiting.objects.includes(identityOf(object)))) return true;
    if (!waiting.releases.includes(release)) return false;
    return !(await Promise.all(objects.map(isAccepted))).every(Boolean);
  };
  const verdicts = await Promise.all(groups.map(waits));
  return groups.flatMap(({ objects }, index) => (verdicts[index] ? objects.map(identityOf) : []));
}
