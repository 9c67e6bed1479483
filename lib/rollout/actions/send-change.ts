/** Sends a change (change.ts) to its node. */

import type { Gates } from "../gates/gates.ts";
import type { RecheckSafety } from "../gates/recheck.ts";
import type { NotApplied } from "../model/change.ts";
import type { Context } from "../model/context.ts";
import { imageIdOf } from "../model/node-state.ts";
import { StopError } from "../stop/error.ts";
import { readSystemState, waitForReboot } from "./await-reboot.ts";
import type { ChangeTarget } from "./change-target.ts";
import { recheckBoot } from "./check-boot.ts";
import { applyConfig } from "./configure.ts";
import type { Installation } from "./install-upgrade.ts";
import type { Attempt } from "./pending-change.ts";
import { persistActiveConfig, sendReboot } from "./send-config.ts";
import { installUpgrade } from "./upgrade-talos.ts";

/**
 * Sends the change, and waits until the node is back if it reboots. The gates, including the lease,
 * are checked again right before each disruptive request.
 *
 * @returns For an upgrade, what is known about the installation.
 */
export async function sendChange(
  context: Context,
  attempt: Attempt,
  gates: Gates,
): Promise<Installation | undefined> {
  const { target, change } = attempt;
  const recheckSafety = async () => {
    await recheckBoot(context, attempt);
    await gates.recheck();
    attempt.hasBegun = true;
  };
  let result: Installation | NotApplied | undefined;
  if (change.type === "upgrade")
    result = await installUpgrade(context, target, change, recheckSafety);
  else if (change.type === "config")
    result = await applyConfig(context, target, change, recheckSafety, gates.assertLeaseNotTaken);
  else await rebootUnchanged(context, target, recheckSafety);

  if (result && "stop" in result) {
    // Talos has refused or reverted the change.
    attempt.hasBegun = false;
    throw new StopError(result.stop);
  }
  return result;
}

/** Reboots a node into its active config and its present image. A staged config is discarded. */
async function rebootUnchanged(
  context: Context,
  { node, observedNode }: ChangeTarget,
  recheckSafety: RecheckSafety,
): Promise<void> {
  const bootId = observedNode.details?.bootId;
  await persistActiveConfig(context, node);
  await sendReboot(context, node, bootId, recheckSafety);
  await waitForReboot(context, node, bootId);
  // An interrupted upgrade may have installed another image, which the node has now booted.
  const system = await readSystemState(context, node);
  if (imageIdOf(system) === imageIdOf(observedNode)) return;
  throw new StopError({ code: "other-image", nodes: [node], about: system.talosVersion });
}
