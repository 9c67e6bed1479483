/** Adds to a plan the storage that no gate checks. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import { RetryableError } from "../../util/errors.ts";
import { pluralize } from "../../util/strings.ts";
import type { ReadContext } from "../model/context.ts";
import { type Plan, reboots } from "../model/plan.ts";
import { attempt, runbook } from "../model/wait.ts";
import type { Observed } from "./observe.ts";
import { describeIgnoredStorage } from "./storage/checks.ts";
import { findUncheckedDrivers } from "./storage/drivers.ts";

/**
 * Names what a label excludes, even without work, so that the label is not forgotten. If nodes
 * reboot, it also names the drivers that nothing checks. Workers then go one at a time, as they do
 * if the volumes cannot be read.
 */
export async function addUncheckedStorage<Run extends { plan: Plan; observed: Observed }>(
  context: ReadContext,
  run: Run,
): Promise<Run> {
  const { plan, observed } = run;
  const hasReboots = plan.actions.some(reboots);
  if (observed.api.state !== "ready")
    return hasReboots ? { ...run, plan: { ...plan, workerBatchSize: 1 } } : run;

  const api = context.kubernetes(observed.api.address);
  const [ignored, drivers] = await Promise.all([
    attempt(describeIgnoredStorage(api)),
    hasReboots && observed.api.nodes.length > 1 ? describeDrivers(context, api) : [],
  ]);
  const labelled =
    ignored instanceof RetryableError
      ? [`It is unknown whether a label excludes storage from its check: ${ignored.message}.`]
      : ignored;
  const workerBatchSize = drivers.length > 0 ? 1 : plan.workerBatchSize;
  return {
    ...run,
    plan: { ...plan, workerBatchSize, uncheckedStorage: [...labelled, ...drivers] },
  };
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
