/** Applies validation/cni-update.ts to the objects of a release, a folder or Talos's manifests. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import { mayBeCni } from "../../config/apps/workloads.ts";
import { overridesIn, type ReadContext } from "../model/context.ts";
import { applyOverrides, blockedStopOf, type Finding, prevents } from "../model/finding.ts";
import { orUnknown } from "../model/wait.ts";
import { readRunningCni } from "../observe/cni-update.ts";
import { checkMembers, readMembership } from "../observe/etcd.ts";
import { withApi } from "../observe/kubernetes.ts";
import { StopError } from "../stop/error.ts";
import { checkCniUpdate, type ObjectUpdate } from "../validation/cni-update.ts";

/** Lists the members of etcd that are not known to be healthy. */
export type FindLostMembers = () => Promise<readonly string[]>;

/** If no node lists the members, none is known to be healthy. */
export const lostMemberFinder =
  (context: ReadContext): FindLostMembers =>
  async () => {
    const membership = await orUnknown(readMembership(context));
    if (!membership) return context.cluster.controlPlane.map(({ hostname }) => hostname);
    const members = await checkMembers(context, membership);
    return members.filter(({ status }) => status !== "True").map(({ subject }) => subject.name);
  };

/**
 * Returns the refusals, to which the caller applies the overrides. It sends no request unless one
 * of the objects is a CNI's DaemonSet.
 *
 * @param source - Where the user edits those objects.
 * @param findLost - Absent if the caller cannot ask Talos. All members then count as healthy.
 * @throws {ClientError} If a request fails.
 */
export async function findHastyCniUpdates(
  api: Pick<KubernetesClient, "find">,
  updates: readonly ObjectUpdate[],
  source: string,
  findLost?: FindLostMembers,
): Promise<Finding[]> {
  const check = async (update: ObjectUpdate) => {
    const { namespace = "default", name } = update.object.metadata;
    const running = await readRunningCni(api, namespace, name);
    // A first installation replaces no pod.
    if (!running) return [];
    // Fewer than five members allow one node at a time, whatever their health.
    const lost = running.memberCount >= 5 && findLost ? await findLost() : [];
    return checkCniUpdate(update, running, source, lost);
  };
  return (await Promise.all(updates.filter(({ object }) => mayBeCni(object)).map(check))).flat();
}

/**
 * Repeats a check right before its objects are written, because the plan may not have known them.
 *
 * @throws {StopError} If it finds a refusal that the user has not overridden.
 */
export async function assertCniPace(
  context: ReadContext,
  check: (api: KubernetesClient) => Promise<Finding[]>,
): Promise<void> {
  const allowed = overridesIn(context);
  const refusals = applyOverrides(await withApi(context, check), allowed).filter(prevents);
  if (refusals.length > 0) throw new StopError(blockedStopOf(refusals));
}
