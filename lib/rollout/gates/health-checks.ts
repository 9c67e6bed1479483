/** Waits for the user's health checks. */

import { timeoutSecondsOf } from "../../config/health-checks.ts";
import type { ReadContext } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { waitFor } from "../model/wait.ts";
import { retryUnlessMet } from "../model/conditions.ts";
import { readHealthChecks } from "../observe/health-checks.ts";
import { anyApiServer } from "../observe/kubernetes.ts";

/**
 * Waits until all of `phoebe:healthChecks` pass together.
 *
 * @returns Whether it had to wait, which makes the results of other gates out of date.
 * @throws {TimeoutError} Names the checks and the objects that fail.
 */
export async function waitForHealthChecks(
  context: ReadContext,
  node: NodeRef,
): Promise<{ readonly hasWaited: boolean }> {
  const { healthChecks = [] } = context.cluster;
  let attempts = 0;
  const check = async () => {
    attempts++;
    retryUnlessMet(await readHealthChecks(await anyApiServer(context), healthChecks));
  };
  await waitFor(context, "your health checks", check, {
    timeoutSeconds: timeoutSecondsOf(healthChecks),
    helpTopic: "checks",
    hint: `${node.hostname} was not touched.`,
  });
  return { hasWaited: attempts > 1 };
}
