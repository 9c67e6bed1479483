/**
 * Checks a node's volumes before Talos writes to a disk, and before a boot uses an edit.
 * machine-config/volume-placement.ts works out what Talos will do, and this file judges that.
 */

import { reinstallAdvice } from "../../machine-config/immutable.ts";
import {
  describeNoRoom,
  findCrowdedOut,
  hasVolume,
  isSystemVolume,
} from "../../machine-config/volume-layout.ts";
import { type Placement, placeUnread } from "../../machine-config/volume-placement.ts";
import { commandLine } from "../../util/command-line.ts";
import type { NodeSpec } from "../model/declared.ts";
import { type Finding, refusal, warning } from "../model/finding.ts";
import { describeDevice, type InstallDisks } from "../observe/install-disk.ts";
import type { ConfiguredNode } from "../observe/observe.ts";
import { runbook } from "../stop/catalog.ts";
import { edit } from "../stop/remedy.ts";

/** Places the volumes of a machine that has yet to install Talos. */
export const placementsOnInstall = ({ machineConfig }: NodeSpec, disks: InstallDisks | undefined) =>
  disks?.placements ?? placeUnread(machineConfig, undefined);

/** Places the declared volumes of a running node. */
const placementsOn = ({ machineConfig }: NodeSpec, { active, details }: ConfiguredNode) =>
  details?.volumes?.declared ?? placeUnread(machineConfig, active);

/** Places the volumes that a node's edit adds or changes. */
export const editedPlacementsOn = (node: NodeSpec, machine: ConfiguredNode) =>
  placementsOn(node, machine).filter(({ volume }) => !hasVolume(machine.active, volume));

/**
 * Places the volumes that a change of a running node may cause Talos to create. Besides the edited
 * ones, those are the volumes that wait for another, and those whose disk has gone since the boot.
 * Talos keeps trying to create a volume that has failed, so no change brings that about.
 */
export const pendingPlacementsOn = (node: NodeSpec, machine: ConfiguredNode) =>
  placementsOn(node, machine).filter(
    ({ volume, status }) =>
      !hasVolume(machine.active, volume) ||
      status?.phase === "waiting" ||
      status?.phase === "ready",
  );

/** Refuses each of these volumes that Talos could not set up as it is declared. */
export function checkPlacements(node: NodeSpec, placements: readonly Placement[]): Finding[] {
  return placements.flatMap((placement) => {
    const problem = describeProblem(node, placement);
    if (!problem) return [];
    if (placement.outcome.type === "conflict") return refuseConflict(placement, problem);
    const fix = edit(`Correct the volume's selector or size. See ${runbook.disks}.`);
    return refusal("volume-disk", problem, fix);
  });
}

function refuseConflict({ volume: { id }, status }: Placement, problem: string): Finding {
  if (isSystemVolume(id) && status)
    return refusal("volume-format", `${problem}. ${reinstallAdvice}`);
  return refusal(
    "volume-format",
    problem,
    edit(`Declare the volume as it is. To replace it with another, see ${runbook.newVolume}.`),
  );
}

function describeProblem(node: NodeSpec, { volume, outcome }: Placement): string | undefined {
  const name = `the volume ${volume.id}`;
  if (outcome.type === "unknown") return `phoebe cannot tell which disk ${name} selects`;
  if (outcome.type === "conflict") {
    const { is, wanted } = outcome;
    return {
      type: `${name} is a ${is}. If it became a ${wanted}, the next boot would not find its files`,
      disk: `${name} is on ${is}, but its selector would find ${wanted} at the next boot`,
      filesystem: `${name} is declared with ${wanted}, but Talos would find ${is} in its place`,
      encryption: `${name} is ${is}, and Talos cannot make an existing volume ${wanted}`,
    }[outcome.in];
  }
  if (outcome.type !== "fails") return undefined;
  const disks = outcome.matches.map(describeDevice).join(", ");
  const isCrowdedOut = findCrowdedOut(node.machineConfig).includes(volume);
  return {
    "no disk": `${name} selects no disk`,
    "several disks": `${name} takes a whole disk, and selects several: ${disks}`,
    "no room": isCrowdedOut
      ? describeNoRoom(volume)
      : `${name} finds no room on ${disks}. Talos uses only a blank disk, or free space in a GPT`,
    system_disk: `${name} takes a whole disk, so Talos cannot evaluate system_disk in its selector`,
  }[outcome.reason];
}

/** Selects the volumes that work now, and that a boot with their config would not find again. */
export const selectLostAtBoot = (placements: readonly Placement[] = []) =>
  placements.filter(
    ({ isInUse, outcome: { type } }) => isInUse && (type === "conflict" || type === "fails"),
  );

/**
 * Refuses a reboot after which these volumes would be gone. Their config is already active, because
 * Talos accepts such an edit and goes on using the volume as it is.
 */
export const refuseLostAtBoot = (node: NodeSpec, placements: readonly Placement[]): Finding[] =>
  selectLostAtBoot(placements).map((placement) =>
    refusal(
      "volume-format",
      `it cannot reboot with an earlier edit: ${describeProblem(node, placement)}`,
      edit(`Declare the volume as it is, and run ${commandLine("up")}. See ${runbook.newVolume}.`),
    ),
  );

/** Says what it takes to change a partition's size or disk. See grow.go in Talos's source. */
export const warnOfResizing = (node: NodeSpec, machine: ConfiguredNode): Finding[] =>
  editedPlacementsOn(node, machine)
    .filter(({ volume, outcome }) => volume.type === "partition" && outcome.type === "kept")
    .map(({ volume: { id, grows } }) =>
      warning(
        `the provisioning of ${id} changes, but applying it neither moves nor resizes an existing volume`,
        edit(
          `To grow the volume into free space right behind it, ${grows ? "" : "set grow: true, and "}` +
            `run ${commandLine("reboot")} after ${commandLine("up")}.`,
        ),
        edit(
          isSystemVolume(id)
            ? `To shrink or move it, reinstall the node: see ${runbook.reinstall}.`
            : "To shrink or move it, declare a new volume, and copy the data.",
        ),
      ),
    );
