/**
 * Decides which of Talos's controllers keep failing. Talos accepts some settings that it cannot
 * carry out, stays "ready", and says so only in the controllers' log. Healthy nodes log errors
 * there too, for example during an API outage, so a single one means nothing.
 */

import type { ControllerFailure } from "../../clients/talos/logs.ts";
import { blamesDependency } from "../../clients/talos/logs.ts";
import { hasRecovered, isCrashLoop } from "../../util/crash-loop.ts";
import { type Condition, condition, nodeSubject } from "../model/conditions.ts";
import type { NodeRef } from "../model/declared.ts";

/** Talos's delay between a controller's runs grows, so that this many failures take about 25 s. */
const finalCount = 9;

/**
 * `ControllerHealthy`, which is False, for each controller that has failed and not recovered yet.
 * The reason is `KeepsFailing` for one in a crash loop, and otherwise `Failed`.
 *
 * @param localNow - Seconds since the Unix epoch. The log corrects a clock that is behind.
 */
export function controllerConditions(
  node: NodeRef,
  failures: readonly ControllerFailure[],
  localNow: number,
): Condition[] {
  const now = Math.max(localNow, ...failures.map(({ failedAt }) => failedAt));
  return failures.flatMap(({ controller, error, count, runSeconds, restartedAt }) => {
    const upSeconds = restartedAt === undefined ? undefined : now - restartedAt;
    const crashes = { runs: count, lastRunSeconds: runSeconds, upSeconds };
    // Talos logs no success.
    if (hasRecovered(crashes)) return [];
    const isLooping = isCrashLoop(crashes);
    return condition(nodeSubject(node, controller), "ControllerHealthy", {
      reason: isLooping ? "KeepsFailing" : "Failed",
      message: `its controller ${controller} ${isLooping ? "keeps failing" : "has failed"}`,
      ...(count >= finalCount && !blamesDependency(error) && { isFinal: true }),
      error,
    });
  });
}

/** Whether a result of `controllerConditions` is more than a passing error. */
export const keepsFailing = ({ reason }: Condition) => reason === "KeepsFailing";
