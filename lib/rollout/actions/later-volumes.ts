/**
 * Ends an installation whose first config has left out the volumes whose disks only look blank.
 *
 * The volumes pass the checks of an ordinary edit, but not its gates. They disrupt nothing on a
 * machine that has only just booted, and any wait would let its first pods start without them. If
 * the run ends before this, the next run finds them missing, and plans an ordinary edit.
 */

import { modeOf } from "../../machine-config/impact.ts";
import { changesBetween } from "../../machine-config/parse.ts";
import { hasVolume } from "../../machine-config/volume-layout.ts";
import { withoutVolumes } from "../../machine-config/without-volumes.ts";
import { findStopForUnsignedData } from "../gates/blank-disks.ts";
import { type Context, overridesIn } from "../model/context.ts";
import { type NodeSpec, nameOf } from "../model/declared.ts";
import { applyOverrides, type Finding, prevents, refusedStopOf } from "../model/finding.ts";
import { retryIfAny, waitFor } from "../model/wait.ts";
import { readPlacements } from "../observe/volumes.ts";
import { StopError } from "../stop/error.ts";
import { checkCoveredFiles, checkOverwrittenData } from "../validation/install-data.ts";
import { checkPlacements } from "../validation/volumes.ts";
import { isActive, sendConfigOnce } from "./send-config.ts";

/**
 * Reads the disks of a machine that runs `config` without the volumes `ids`, and sends it `config`.
 *
 * @returns False if that takes an ordinary edit: Talos needs a reboot for the volumes, or the
 *   machine runs another config.
 * @throws {StopError} If a volume cannot be set up, or would overwrite or hide data.
 */
export async function addLaterVolumes(
  context: Context,
  node: NodeSpec,
  config: string,
  ids: readonly string[],
): Promise<boolean> {
  const active = withoutVolumes(config, ids);
  if (modeOf(changesBetween(active, config), node.talosVersion) === "reboot") return false;

  // Every attempt looks at the disks again, because they can get other names at each boot.
  return waitFor(context, `${nameOf(node)} to take its volumes`, async () => {
    if (!(await isActive(context, node, active))) return isActive(context, node, config);
    const configs = { active, declared: config };
    const boot = (await readPlacements(context, node.address, configs, undefined))?.declared;
    const added = (boot?.placements ?? []).filter(({ volume }) => !hasVolume(active, volume));
    const refusalsAmong = (findings: Finding[]) =>
      applyOverrides(findings, overridesIn(context), node.hostname).filter(prevents);
    // A disk can appear some time after the boot, and Talos would then format it unread.
    retryIfAny(refusalsAmong(checkPlacements(node, added)).map(({ message }) => message));
    const refusals = refusalsAmong([
      ...checkOverwrittenData(node, added),
      ...checkCoveredFiles(node, boot),
    ]);
    const stop =
      refusals.length > 0
        ? refusedStopOf(node, refusals)
        : await findStopForUnsignedData(context, node, active, added);
    if (stop) throw new StopError({ ...stop, about: ids.join(", ") });

    // The read takes a while, and another run may have changed the node meanwhile.
    if (!(await isActive(context, node, active))) return false;
    context.log(`adding ${ids.join(", ")} to ${node.hostname}`);
    await sendConfigOnce(context, node, config, { mode: "no-reboot" });
    return true;
  });
}
