/** The `drivers` gate, which applies the rule of validation/unchecked-storage.ts. */

import { overridesIn, type ReadContext } from "../model/context.ts";
import { refusedStopOf } from "../model/finding.ts";
import { findNode } from "../model/node-names.ts";
import { listNodes, withApi } from "../observe/kubernetes.ts";
import { listDrivers } from "../observe/storage/drivers.ts";
import { StopError } from "../stop/error.ts";
import { checkUncheckedDrivers, findUncheckedDrivers } from "../validation/unchecked-storage.ts";
import type { RunReboots } from "./select.ts";

/**
 * Checks that storage lets all of these nodes reboot in one run. It waits for the Kubernetes API.
 *
 * @param usesChecks - Whether the reboots wait for the user's health checks.
 * @throws {StopError} If a storage driver has neither a health check nor an override.
 */
export async function assertDriversChecked(
  context: ReadContext,
  { nodes: rebooted, remedies }: RunReboots,
  { usesChecks }: { readonly usesChecks: boolean },
): Promise<void> {
  if (rebooted.length < 2) return;
  const checks = usesChecks ? (context.cluster.healthChecks ?? []) : [];
  const { drivers, members } = await withApi(context, async (api) => {
    const drivers = findUncheckedDrivers(await listDrivers(api), checks);
    const kubeNodes = drivers.length > 0 ? await listNodes(api) : [];
    return { drivers, members: rebooted.filter((node) => findNode(kubeNodes, node)) };
  });
  const allowed = overridesIn(context);
  const refusals = checkUncheckedDrivers(drivers, members.length, allowed, remedies);
  const [, second] = members;
  if (second && refusals.length > 0) throw new StopError(refusedStopOf(second, refusals));
}
