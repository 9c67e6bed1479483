/** Waits for a node to answer again after a reboot. */

import type { SystemState } from "../../clients/talos/api.ts";
import { failedAs, RetryableError } from "../../util/errors.ts";
import type { Context } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { nameOf } from "../model/declared.ts";
import type { WaitOptions } from "../model/wait.ts";
import { waitFor } from "../model/wait.ts";
import { identify } from "../observe/observe.ts";
import { StopError } from "../stop/error.ts";
import { otherNodeFact } from "../validation/identity.ts";

/**
 * Waits until the node has a new boot ID.
 *
 * @throws {StopError} If it boots into maintenance mode, or does not return in time.
 */
export async function waitForReboot(
  context: Context,
  node: NodeRef,
  previousBootId: string | undefined,
  options?: WaitOptions,
) {
  const check = async () => {
    const bootId = await context.talos.bootId(node.address).catch(async (error) => {
      if (failedAs(error, "unavailable") || (await identify(context, node)).state !== "maintenance")
        throw error;
      throw new StopError({
        code: "back-in-maintenance",
        nodes: [node],
        steps: [{ action: "reinstall", address: node.address }],
      });
    });
    if (bootId === previousBootId) throw new RetryableError("it has not rebooted yet");

    const hostname = await context.talos.hostname(node.address);
    if (hostname !== node.hostname) throw new RetryableError(otherNodeFact(node.address, hostname));
  };
  context.report({ type: "phase", phase: "rebooting" });
  await waitFor(context, `${nameOf(node)} to come back`, check, {
    code: "node-not-back",
    // Each attempt is a single request, and the whole rollout waits for its answer.
    maxPauseSeconds: 2,
    nodes: [node],
    ...options,
  });
  context.report({ type: "changed", change: { type: "reboot" } });
}

/** Reads a node's Talos image and configs. It retries until the node answers. */
export async function readSystemState(context: Context, node: NodeRef): Promise<SystemState> {
  const read = () => context.talos.systemStates([node.address]);
  return (await waitFor(context, nameOf(node), read))[0] as SystemState;
}
