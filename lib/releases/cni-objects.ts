/** Checks the pace of the update of a CNI that is no Helm release (validation/cni-update.ts). */

import { isDeepStrictEqual } from "node:util";
import { inlineObjectsIn } from "../config/apps/rendered.ts";
import { identityOf, type KubernetesObject } from "../config/apps/types.ts";
import { mayBeCni, podSpecOf } from "../config/apps/workloads.ts";
import { type FindLostMembers, findHastyCniUpdates } from "../rollout/gates/cni-update.ts";
import type { Finding } from "../rollout/model/finding.ts";
import { stringsIn } from "../util/values.ts";
import type { AppsApi } from "./api.ts";
import { dryRun } from "./edited-objects.ts";

/**
 * Checks objects that Pulumi keeps up to date, by a dry run of each DaemonSet of a CNI.
 *
 * @throws {ClientError} If a request fails.
 */
export async function checkManagedCni(
  api: AppsApi,
  objects: readonly KubernetesObject[],
  findLost?: FindLostMembers,
): Promise<Finding[]> {
  const updateOf = async (declared: KubernetesObject) => {
    const result = await dryRun(api, declared);
    if (!result) return [];
    const named = (served: object) => ({ ...declared, ...served, metadata: declared.metadata });
    return { object: named(result.applied), before: named(result.live) };
  };
  const updates = await Promise.all(objects.filter(mayBeCni).map(updateOf));
  return findHastyCniUpdates(api, updates.flat(), "its manifest", findLost);
}

/**
 * Checks the edit of a control plane node's inline manifests. As in actions/update-manifests.ts,
 * only altered objects are applied, and a workload restarts if its ConfigMap or Secret is altered.
 *
 * @throws {ClientError} If a request fails.
 */
export function checkInlineCni(
  api: AppsApi,
  active: string,
  declared: string,
  findLost?: FindLostMembers,
): Promise<Finding[]> {
  const earlier = new Map(inlineObjectsIn(active).map((each) => [identityOf(each), each]));
  const objects = inlineObjectsIn(declared);
  const altered = objects.filter((each) => !isDeepStrictEqual(each, earlier.get(identityOf(each))));
  const updates = objects.filter(mayBeCni).flatMap((object) => {
    const isRestarted = altered.some(
      ({ kind, metadata }) =>
        (kind === "ConfigMap" || kind === "Secret") &&
        metadata.namespace === object.metadata.namespace &&
        stringsIn(podSpecOf(object)).includes(metadata.name),
    );
    const before = earlier.get(identityOf(object));
    return isRestarted || altered.includes(object) ? { object, before, isRestarted } : [];
  });
  return findHastyCniUpdates(api, updates, "the inline manifest", findLost);
}
