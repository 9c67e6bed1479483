/**
 * Checks a node's volumes before Talos writes to a disk, and before a boot uses an edit.
 * machine-config/volume-placement.ts works out what Talos will do, and this file judges that.
 */

import { reinstallAdvice } from "../../machine-config/immutable.ts";
import {
  describeNoRoom,
  findCrowdedOut,
  hasVolume,
  holdsUpBoot,
  isSystemVolume,
} from "../../machine-config/volume-layout.ts";
import { type Placement, placeUnread } from "../../machine-config/volume-placement.ts";
import { locksState } from "../../machine-config/volumes.ts";
import { commandLine } from "../../util/command-line.ts";
import type { NodeSpec } from "../model/declared.ts";
import { type Finding, refusal, warning } from "../model/finding.ts";
import { describeDevice, type InstallDisks } from "../observe/install-disk.ts";
import { type ConfiguredNode, isObservedBroken } from "../observe/observe.ts";
import type { ObservedVolumes } from "../observe/volumes.ts";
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
 * Whether Talos has yet to create an unchanged volume: it waits for another volume, or its disk has
 * gone since the boot. Talos keeps trying to create a failed volume, so no change brings that about.
 */
const awaitsCreation = ({ status, outcome }: Placement) =>
  "targets" in outcome && (status?.phase === "waiting" || status?.phase === "ready");

/** Places the volumes that a change of a running node may cause Talos to create. */
export const creatablePlacementsOn = (node: NodeSpec, machine: ConfiguredNode) =>
  placementsOn(node, machine).filter(
    (placement) => !hasVolume(machine.active, placement.volume) || awaitsCreation(placement),
  );

/** Refuses each of these volumes that Talos could not set up as it is declared. */
export function checkPlacements(node: NodeSpec, placements: readonly Placement[]): Finding[] {
  return placements.flatMap((placement) => {
    const problem = describeProblem(node, placement);
    if (!problem) return [];
    if (placement.outcome.type === "conflict") return refuseConflict(placement, problem);
    const fix = edit(
      `Correct the volume's selector or size, or provide a blank disk. See ${runbook.disks}.`,
    );
    return refusal("volume-disk", problem, fix);
  });
}

function refuseConflict({ volume: { id }, status, isInUse }: Placement, problem: string): Finding {
  if (isSystemVolume(id) && status)
    return refusal("volume-format", `${problem}. ${reinstallAdvice}`);
  const advice = isInUse
    ? `Declare the volume as it is. To replace it with another, see ${runbook.newVolume}.`
    : `Declare the volume as it is on the disk, or select a blank disk. See ${runbook.disks}.`;
  return refusal("volume-format", problem, edit(advice));
}

function describeProblem(node: NodeSpec, { volume, outcome }: Placement): string | undefined {
  const name = `the volume ${volume.id}`;
  if (outcome.type === "unknown") return `phoebe cannot tell which disk ${name} selects`;
  if (outcome.type === "conflict") {
    const { is, wanted } = outcome;
    return {
      type: `${name} has the type ${is}. With the type ${wanted}, a boot would not find its files`,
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

/**
 * Selects the volumes that a boot with one of a node's configs would not find, although the node
 * uses them now, or does not start without them.
 */
function selectLostAtBoot(machine: ConfiguredNode, config: keyof ObservedVolumes): Placement[] {
  const works = !isObservedBroken(machine);
  return (machine.details?.volumes?.[config] ?? []).filter(
    ({ volume, isInUse, outcome: { type } }) =>
      (type === "conflict" || type === "fails") && (isInUse || (works && holdsUpBoot(volume))),
  );
}

/** Refuses a boot with a config that would lose a volume. */
export const checkBoot = (node: NodeSpec, machine: ConfiguredNode, config: keyof ObservedVolumes) =>
  checkPlacements(node, selectLostAtBoot(machine, config)).map(
    (finding): Finding => ({ ...finding, message: `it cannot reboot safely: ${finding.message}` }),
  );

/** Selects the volumes that a boot with the active config would create on a disk. */
export const createdAtBoot = ({ details }: ConfiguredNode) =>
  (details?.volumes?.active ?? []).filter(awaitsCreation);

/**
 * Whether a boot with the active config would lock a node, lose a volume, or format a disk. A new
 * config then precedes an upgrade, and is not rolled back.
 */
export const endangersBoot = (machine: ConfiguredNode) =>
  locksState(machine.active) ||
  selectLostAtBoot(machine, "active").length > 0 ||
  createdAtBoot(machine).some(({ status }) => status?.phase === "ready");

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
