/** Adds to a plan the storage that no gate checks. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import { RetryableError } from "../../util/errors.ts";
import { pluralize } from "../../util/strings.ts";
import type { ReadContext } from "../model/context.ts";
import { type Plan, reboots } from "../model/plan.ts";
import { attempt, runbook } from "../model/wait.ts";
import type { Observed } from "./observe.ts";
import { findUncheckedDrivers } from "./storage/drivers.ts";

/**
 * If nodes reboot, names the drivers that nothing checks. Workers then go one at a time, as they do
 * if the volumes cannot be read.
 */
export async function addUncheckedStorage<Run extends { plan: Plan; observed: Observed }>(
  context: ReadContext,
  run: Run,
): Promise<Run> {
  const { plan, observed } = run;
  const { api } = observed;
  const hasReboots = plan.actions.some(reboots);
  if (api.state !== "ready")
    return hasReboots ? { ...run, plan: { ...plan, workerBatchSize: 1 } } : run;
  // A new machine may join with an older Talos from its disk, and is then upgraded.
  const installs = plan.actions.filter(({ type }) => type === "install").length;
  if (hasReboots ? api.nodes.length < 2 : Math.min(installs, plan.workerBatchSize) < 2) return run;

  const uncheckedStorage = await describeDrivers(context, context.kubernetes(api.address));
  const workerBatchSize = uncheckedStorage.length > 0 ? 1 : plan.workerBatchSize;
  return { ...run, plan: { ...plan, workerBatchSize, uncheckedStorage } };
}

async function describeDrivers({ cluster }: ReadContext, api: KubernetesClient) {
  const drivers = await attempt(findUncheckedDrivers(api, cluster.healthChecks ?? []));
  if (drivers instanceof RetryableError)
    return [`Workers go one at a time, because the volumes cannot be read: ${drivers.message}.`];
  return drivers.map(
    ({ driver, volumes }) =>
      `Nothing checks the storage driver ${driver} (${pluralize(volumes, "volume")}) before a ` +
      `reboot, so workers go one at a time. To add a check, see ${runbook.checks}.`,
  );
}
