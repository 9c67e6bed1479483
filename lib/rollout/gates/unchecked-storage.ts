/** Applies validation/unchecked-storage.ts to reboots whose plan has not read the storage drivers. */

import { allowedIn, type ReadContext } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { refusedStopOf } from "../model/finding.ts";
import { findNode } from "../model/node-names.ts";
import { listNodes, withApi } from "../observe/kubernetes.ts";
import { listDrivers } from "../observe/storage/drivers.ts";
import { findUncheckedDrivers } from "../plan/batch-size.ts";
import { StopError } from "../stop/error.ts";
import type { Remedy } from "../stop/remedy.ts";
import { checkUncheckedDrivers } from "../validation/unchecked-storage.ts";

/**
 * Checks that storage lets all of these nodes reboot in one run. It waits for the Kubernetes API.
 *
 * @param remedies - The ways on, besides the override.
 * @throws {StopError} If a storage driver has neither a health check nor an override.
 */
export async function assertStorageIsChecked(
  context: ReadContext,
  rebooted: readonly NodeRef[],
  remedies: readonly Remedy[],
): Promise<void> {
  if (rebooted.length < 2) return;
  const { drivers, members } = await withApi(context, async (api) => {
    const drivers = findUncheckedDrivers(
      await listDrivers(api),
      context.cluster.healthChecks ?? [],
    );
    const kubeNodes = drivers.length > 0 ? await listNodes(api) : [];
    return { drivers, members: rebooted.filter((node) => findNode(kubeNodes, node)) };
  });
  const allowed = { allow: allowedIn(context), allowedForRun: context.overrides.allow };
  const refusals = checkUncheckedDrivers(drivers, members.length, allowed, remedies);
  const [, second] = members;
  if (second && refusals.length > 0) throw new StopError(refusedStopOf(second, refusals));
}
