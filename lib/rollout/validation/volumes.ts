/**
 * Checks a node's volumes before Talos writes to a disk, and before a boot uses an edit.
 * machine-config/volume-placement.ts works out what Talos will do, and this file judges that.
 */

import { isDeepStrictEqual } from "node:util";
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
import type { NodeSpec } from "../model/declared.ts";
import { type Finding, refusal, warning } from "../model/finding.ts";
import { describeDevice, type InstallDisks } from "../observe/install-disk.ts";
import { type ConfiguredNode, isObservedBroken } from "../observe/observe.ts";
import { awaitsCreation, editsStorage, type ObservedVolumes } from "../observe/volumes.ts";
import { runbook } from "../stop/catalog.ts";
import { edit } from "../stop/remedy.ts";
import { checkCoveredFiles, checkDiskNames, checkOverwrittenData } from "./install-data.ts";

/** Places the volumes of a machine that has yet to install Talos. */
export const placementsOnInstall = ({ machineConfig }: NodeSpec, disks: InstallDisks | undefined) =>
  disks?.placements ?? placeUnread(machineConfig, undefined);

/** Places the declared volumes of a running node. */
const placementsOn = (
  { machineConfig }: Pick<NodeSpec, "machineConfig">,
  { active, details }: ConfiguredNode,
) => details?.volumes?.declared.placements ?? placeUnread(machineConfig, active);

/** Places the volumes that a node's edit adds or changes. */
export const editedPlacementsOn = (
  node: Pick<NodeSpec, "machineConfig">,
  machine: ConfiguredNode,
) => placementsOn(node, machine).filter(({ volume }) => !hasVolume(machine.active, volume));

/**
 * Lists the IDs of the edited volumes that need a reboot. Talos does not change a volume's device
 * until the next boot. And pods that started without a volume keep using its directory on
 * EPHEMERAL. There may be such pods if the volume has failed, or if that directory has files.
 */
export const volumesNeedingReboot = (
  node: Pick<NodeSpec, "machineConfig">,
  machine: ConfiguredNode,
): string[] =>
  editedPlacementsOn(node, machine)
    .filter(({ outcome }) => outcome.type !== "kept")
    .filter(
      ({ volume, status }) =>
        status?.device !== undefined ||
        status?.phase === "failed" ||
        machine.details?.volumes?.declared.covered.some(({ id }) => id === volume.id),
    )
    .map(({ volume }) => volume.id);

/** Places the volumes that a change of a running node may cause Talos to create. */
export const creatablePlacementsOn = (node: NodeSpec, machine: ConfiguredNode) =>
  placementsOn(node, machine).filter(
    (placement) => !hasVolume(machine.active, placement.volume) || awaitsCreation(placement),
  );

/** Refuses each of these volumes that Talos could not set up as it is declared. */
export function checkPlacements(node: NodeSpec, placements: readonly Placement[]): Finding[] {
  const followsAnother = ({ outcome }: Placement) =>
    "earlier" in outcome && placements.some(({ volume }) => volume.id === outcome.earlier);
  return placements.flatMap((placement) => {
    const problem = describeProblem(node, placement);
    if (!problem || followsAnother(placement)) return [];
    if (placement.outcome.type === "conflict") return refuseConflict(placement, problem);
    const { outcome } = placement;
    const action =
      "earlier" in outcome
        ? `Correct or remove the volume ${outcome.earlier}`
        : "Correct the volume's selector or size, or provide a blank disk";
    const fix = edit(`${action}. See ${runbook.disks}.`);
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
  if (outcome.reason === "earlier volume")
    return `${name} would wait for the volume ${outcome.earlier}, which Talos cannot set up`;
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
function selectLostAtBoot(
  machine: ConfiguredNode,
  config: keyof ObservedVolumes,
  node?: NodeSpec,
): Placement[] {
  const works = !isObservedBroken(machine);
  const text = config === "declared" && node ? node.machineConfig : machine.active;
  const isNeeded = ({ volume }: Placement) =>
    holdsUpBoot(volume, text, (node ?? machine).talosVersion);
  return (machine.details?.volumes?.[config].placements ?? []).filter(
    (placement) =>
      ["conflict", "fails"].includes(placement.outcome.type) &&
      (placement.isInUse || (works && isNeeded(placement))),
  );
}

/** Refuses an edit of a running node whose volumes cannot be set up, or would harm data. */
export function checkEditedVolumes(node: NodeSpec, machine: ConfiguredNode): Finding[] {
  const isEdited = editsStorage(machine.active, node.machineConfig);
  return [
    ...checkPlacements(node, editedPlacementsOn(node, machine)),
    ...checkOverwrittenData(node, creatablePlacementsOn(node, machine)),
    ...(isEdited ? checkCoveredFiles(node, machine.details?.volumes?.declared) : []),
  ];
}

/** Refuses a boot with a config that would lose a volume, hide files or format another disk. */
export function checkBoot(node: NodeSpec, machine: ConfiguredNode, config: keyof ObservedVolumes) {
  const boot = machine.details?.volumes?.[config];
  const lost = checkPlacements(node, selectLostAtBoot(machine, config, node)).map(
    (finding): Finding => ({ ...finding, message: `it cannot reboot safely: ${finding.message}` }),
  );
  if (lost.length > 0) return lost;
  return [...checkDiskNames(node, boot?.placements ?? []), ...checkCoveredFiles(node, boot)];
}

/** Selects the volumes that a boot with the active config would create on a disk. */
export const createdAtBoot = ({ details }: ConfiguredNode) =>
  (details?.volumes?.active.placements ?? []).filter(awaitsCreation);

/** Whether an edit ends the risk that a boot formats another disk, or hides files. */
function isBootMadeSafe({ details }: ConfiguredNode): boolean {
  if (!details?.volumes) return false;
  const { active, declared } = details.volumes;
  const isDeclared = ({ volume }: Placement) =>
    declared.placements.some((each) => isDeepStrictEqual(each.volume, volume));
  const endsSwap = active.placements.some((each) => each.afterSwap && !isDeclared(each));
  const stillSwaps = declared.placements.some(({ afterSwap }) => afterSwap);
  return (endsSwap && !stillSwaps) || (active.covered.length > 0 && declared.covered.length === 0);
}

/**
 * Whether a boot with the active config would lock a node, lose a volume, or format a disk. A new
 * config then precedes an upgrade, and is not rolled back.
 */
export const endangersBoot = (machine: ConfiguredNode) =>
  locksState(machine.active) ||
  isBootMadeSafe(machine) ||
  selectLostAtBoot(machine, "active").length > 0 ||
  createdAtBoot(machine).some(({ status }) => status?.phase === "ready");

/** Says what it takes to change a partition's size or disk. See grow.go in Talos's source. */
export const warnOfResizing = (node: NodeSpec, machine: ConfiguredNode): Finding[] =>
  editedPlacementsOn(node, machine)
    .filter(({ volume, outcome }) => volume.type === "partition" && outcome.type === "kept")
    .filter((placement) => !placement.grows)
    .map(({ volume: { id, grows } }) =>
      warning(
        `the provisioning of ${id} changes, but applying it neither moves nor resizes an existing volume`,
        edit(
          `To grow the volume, it needs ${grows ? "" : "grow: true, "}a larger maxSize, and free ` +
            "space right behind it.",
        ),
        edit(
          isSystemVolume(id)
            ? `To shrink or move it, reinstall the node: see ${runbook.reinstall}.`
            : "To shrink or move it, declare a new volume, and copy the data.",
        ),
      ),
    );
