/** Waits for the user's health checks. */

import { timeoutSecondsOf } from "../../config/health-checks.ts";
import { retryUnlessMet, unmet } from "../model/conditions.ts";
import type { ReadContext } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { orUnknown, waitFor } from "../model/wait.ts";
import { readHealthChecks } from "../observe/health-checks.ts";
import { anyApiServer } from "../observe/kubernetes.ts";

/**
 * Waits until all of `phoebe:healthChecks` pass together.
 *
 * @throws {TimeoutError} Names the checks and the objects that fail.
 */
export async function waitForHealthChecks(context: ReadContext, node: NodeRef): Promise<void> {
  await waitFor(context, "your health checks", async () => retryUnlessMet(await read(context)), {
    timeoutSeconds: timeoutSecondsOf(context.cluster.healthChecks ?? []),
    code: "health-check-fails",
    nodes: [node],
  });
}

/** Runs the health checks once, and returns whether all pass. False if a request fails. */
export async function doHealthChecksPass(context: ReadContext): Promise<boolean> {
  const conditions = await orUnknown(read(context));
  return conditions !== undefined && unmet(conditions).length === 0;
}

const read = async (context: ReadContext) =>
  readHealthChecks(await anyApiServer(context), context.cluster.healthChecks ?? []);
