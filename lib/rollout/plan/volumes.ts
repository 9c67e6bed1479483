/** What a node's tasks mean for its volumes: the disks that Talos formats, and unsafe reboots. */

import { livePartOf } from "../../machine-config/impact.ts";
import type { Leftover } from "../../machine-config/leftovers.ts";
import { isSystemVolume, needsSystemDisk } from "../../machine-config/volume-layout.ts";
import { type Placement, targetsOf } from "../../machine-config/volume-placement.ts";
import { encryptsState, mayLockState } from "../../machine-config/volumes.ts";
import type { NodeSpec } from "../model/declared.ts";
import { type Finding, prevents } from "../model/finding.ts";
import { type Format, reboots } from "../model/plan.ts";
import { blankLookingDisksOf, diskIdOf } from "../observe/data/install.ts";
import { describeDevice, type InstallDisks, systemDiskOf } from "../observe/install-disk.ts";
import type { ConfiguredNode } from "../observe/observe.ts";
import { editsStorage } from "../observe/volumes.ts";
import { refuseLockingReboot } from "../validation/volume-keys.ts";
import {
  checkBoot,
  creatablePlacementsOn,
  placementsOnInstall,
  volumesNeedingReboot,
} from "../validation/volumes.ts";
import type { Task } from "./task.ts";

/** Returns an action's field `formats` for the new ones among these volumes, if there are any. */
function formatsOf(placements: readonly Placement[]): { formats?: Format[] } {
  const formats = placements
    .filter(({ outcome }) => "targets" in outcome)
    .map((placement) => ({
      volume: placement.volume.id,
      disks: targetsOf(placement).map(({ disk, usesFreeSpace, overwrites }) => {
        const harmless = usesFreeSpace ? "free space" : "disk";
        const takes = overwrites.length > 0 ? "data" : harmless;
        return { id: diskIdOf(disk), description: describeDevice(disk), takes } as const;
      }),
    }));
  return formats.length > 0 ? { formats } : {};
}

/**
 * Returns an installation's field `laterVolumes`: the data volumes that may take a disk which only
 * looks blank, unless the node's `eraseData` lists it. Talos can read a disk's bytes only after its
 * first boot. A volume that competes with them for a disk waits too, so that the order stays.
 */
export function laterVolumesOf({ eraseData = [] }: NodeSpec, disks: InstallDisks | undefined) {
  const ofData = (disks?.placements ?? []).filter(({ volume }) => !isSystemVolume(volume.id));
  const disksOf = (placement: Placement) => targetsOf(placement).map(({ disk }) => disk);
  const awaited = ofData
    .filter((each) => blankLookingDisksOf([each]).some((it) => !eraseData.includes(diskIdOf(it))))
    .flatMap(disksOf);
  const laterVolumes = ofData
    .filter((each) => disksOf(each).some((disk) => awaited.includes(disk)))
    .map(({ volume }) => volume.id);
  return laterVolumes.length > 0 ? { laterVolumes } : {};
}

/** Returns the `formats` of an installation, apart from those on the disk that it erases anyway. */
export function formatsOnInstall(node: NodeSpec, disks: InstallDisks | undefined) {
  const mayUseOtherDisk = (placement: Placement) =>
    targetsOf(placement).length > 0
      ? targetsOf(placement).some(({ disk }) => disk.dev_path !== systemDiskOf(disks))
      : !needsSystemDisk(placement.volume);
  return formatsOf(placementsOnInstall(node, disks).filter(mayUseOtherDisk));
}

/** Returns the `formats` of the volumes that a change of a running node may make Talos create. */
export const formatsOnChange = (node: NodeSpec, machine: ConfiguredNode) =>
  formatsOf(creatablePlacementsOn(node, machine));

/**
 * Returns a leftover for each volume whose edit needs a reboot. If a run is killed after it has
 * applied such an edit, only that record tells the next run to reboot the node.
 */
export function leftoversOfVolumes(machineConfig: string, machine: ConfiguredNode): Leftover[] {
  if (!editsStorage(machine.active, machineConfig)) return [];
  const ids = volumesNeedingReboot({ machineConfig }, machine);
  return ids.map((id) => ({ key: `settings of the volume ${id}` }));
}

/** Refuses tasks that reboot a node, if that boot would lock the node or harm a volume. */
export function checkReboots(
  tasks: readonly Task[],
  node: NodeSpec,
  machine: ConfiguredNode,
): Finding[] {
  const { active, talosVersion } = machine;
  const first = tasks.find(({ action }) => reboots(action));
  if (!first) return [];
  const before = tasks[tasks.indexOf(first) - 1]?.config ?? active;
  // The reboot opens STATE with the config that is active right before it.
  const locks =
    encryptsState(active) &&
    mayLockState(node.machineConfig, livePartOf(before, first.config, talosVersion));
  const refusals = checkBoot(node, machine, "declared").filter(prevents);
  // An upgrade that precedes the edit of the volumes boots with the active config.
  const bootsActive = refusals.length === 0 && editsStorage(first.config, node.machineConfig);
  return [
    ...(locks ? [refuseLockingReboot()] : []),
    ...(bootsActive ? checkBoot(node, machine, "active") : refusals),
  ];
}
