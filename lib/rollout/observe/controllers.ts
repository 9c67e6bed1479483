/**
 * Decides which of Talos's controllers keep failing. Talos accepts some settings that it cannot
 * carry out, stays "ready", and says so only in the controllers' log. Healthy nodes log errors
 * there too, for example during an API outage, so a single one means nothing.
 */

import type { ControllerFailure } from "../../clients/talos/logs.ts";
import type { NodeRef } from "../model/declared.ts";
import { type Condition, condition, nodeSubject } from "../model/conditions.ts";

/** How many failures in a row count as "keeps failing". */
const persistentCount = 3;

/**
 * The controllers that have failed and not recovered yet. Talos logs no success, so a controller
 * has recovered once it has run clearly longer than it last took to fail.
 *
 * @param localNow - Seconds since the Unix epoch. The log corrects a clock that is behind.
 */
export function unrecovered(failures: readonly ControllerFailure[], localNow: number) {
  const now = Math.max(localNow, ...failures.map(({ failedAt }) => failedAt));
  return failures.filter(
    ({ restartedAt, runSeconds }) =>
      restartedAt === undefined || now - restartedAt < 1.5 * runSeconds + 2,
  );
}

/** The controllers that have failed several times in a row, and not recovered yet. */
export const keepFailing = (failures: readonly ControllerFailure[], localNow: number) =>
  unrecovered(failures, localNow).filter(({ count }) => count >= persistentCount);

/** `ControllerHealthy`, which is False. It leaves out the error, which may quote a secret. */
export const controllerCondition = (node: NodeRef, { controller }: ControllerFailure): Condition =>
  condition(nodeSubject(node, controller), "ControllerHealthy", {
    reason: "KeepsFailing",
    message: `its controller ${controller} keeps failing`,
  });
