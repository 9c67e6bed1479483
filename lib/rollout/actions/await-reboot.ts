/** Waits for a node to answer again after a reboot, and reads what it has booted. */

import type { SystemState } from "../../clients/talos/api.ts";
import { failedAs, RetryableError } from "../../util/errors.ts";
import type { Context } from "../model/context.ts";
import { type NodeRef, nameOf } from "../model/declared.ts";
import { orUnknown, waitFor } from "../model/wait.ts";
import { identify } from "../observe/observe.ts";
import { bootPreviousEntry } from "../stop/catalog.ts";
import { StopError } from "../stop/error.ts";
import { edit, type Remedy, repair } from "../stop/remedy.ts";
import { otherNodeFact } from "../validation/identity.ts";

/**
 * Waits until the node has a new boot ID.
 *
 * @throws {StopError} If it boots into maintenance mode, or does not return in time.
 */
export async function waitForReboot(
  context: Context,
  node: NodeRef & { readonly kexec?: boolean },
  previousBootId: string | undefined,
  into: "same image" | "new image" = "same image",
) {
  // What the last attempt has found, which decides the advice after a timeout.
  let isShuttingDown = false;
  const check = async () => {
    isShuttingDown = false;
    const bootId = await context.talos.bootId(node.address).catch(async (error) => {
      if (failedAs(error, "unavailable")) throw error;
      // Any other error may come from a machine that has lost its config.
      if ((await identify(context, node)).state !== "maintenance") throw error;
      throw new StopError({
        code: "back-in-maintenance",
        nodes: [node],
        remedies: [{ action: "reinstall", address: node.address }],
      });
    });
    isShuttingDown = bootId === previousBootId;
    if (isShuttingDown)
      throw new RetryableError("it still answers, and has not finished its shutdown");

    const hostname = await context.talos.hostname(node.address);
    if (hostname !== node.hostname) throw new RetryableError(otherNodeFact(node.address, hostname));
  };
  context.report({ type: "phase", phase: "rebooting" });
  await waitFor(context, `${nameOf(node)} to come back`, check, {
    code: "node-not-back",
    // Each attempt is a single request, and the whole rollout waits for its answer.
    maxPauseSeconds: 1,
    nodes: [node],
    // Servers spend minutes in their firmware.
    timeoutSeconds: 3 * context.cluster.nodeTimeoutSeconds,
    explain: async () => (isShuttingDown ? describeStopping(context, node) : []),
    remedies: () =>
      isShuttingDown ? [endShutdown(node)] : remediesForSilence(node, into === "new image"),
  });
  context.report({ type: "changed", change: { type: "reboot" } });
}

/** Names the services that a shutdown waits for. */
async function describeStopping({ talos }: Context, { address }: NodeRef): Promise<string[]> {
  const services = (await orUnknown(talos.services(address))) ?? [];
  return services.flatMap(({ name, state }) =>
    state === "Stopping" ? `its service ${name} does not stop` : [],
  );
}

const endShutdown = ({ hostname }: NodeRef) =>
  repair(
    `Power-cycle ${hostname}, which hangs in its shutdown. The usual cause is a volume that cannot ` +
      "be unmounted.",
  );

/** Returns the advice for a node that has shut down, and has not answered since. */
function remediesForSilence(
  { hostname, kexec }: NodeRef & { readonly kexec?: boolean },
  isUpgrade: boolean,
): Remedy[] {
  const powerCycle = isUpgrade
    ? bootPreviousEntry(hostname)
    : repair(`Check the console of ${hostname}, and power-cycle it if it hangs.`);
  const setting = kexec
    ? "If it only starts through its firmware, remove reboot: kexec."
    : "If it hangs in its firmware at every reboot, set reboot: kexec for the node in the " +
      "stack file. If it is only slow, raise phoebe:nodeTimeout.";
  return [powerCycle, edit(setting)];
}

/** Reads a node's Talos image and configs. It retries until the node answers. */
export async function readSystemState(context: Context, node: NodeRef): Promise<SystemState> {
  return waitFor(context, nameOf(node), () => context.talos.systemState(node.address));
}
