/** Adds to a node's tasks what its volumes need: the disks that Talos formats, and a reboot. */

import { livePartOf } from "../../machine-config/impact.ts";
import { editsVolumes, needsSystemDisk } from "../../machine-config/volume-layout.ts";
import { type Placement, targetsOf } from "../../machine-config/volume-placement.ts";
import { encryptsState, locksState, mayLockState } from "../../machine-config/volumes.ts";
import type { NodeSpec } from "../model/declared.ts";
import { type Finding, warning } from "../model/finding.ts";
import { type Format, reboots } from "../model/plan.ts";
import { diskIdOf } from "../observe/data/install.ts";
import { describeDevice, type InstallDisks, systemDiskOf } from "../observe/install-disk.ts";
import type { ConfiguredNode } from "../observe/observe.ts";
import { refuseLockingReboot } from "../validation/volume-keys.ts";
import {
  editedPlacementsOn,
  pendingPlacementsOn,
  placementsOnInstall,
  refuseLostAtBoot,
  selectLostAtBoot,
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

/** Returns the `formats` of an installation, apart from those on the disk that it erases anyway. */
export function formatsOnInstall(node: NodeSpec, disks: InstallDisks | undefined) {
  const mayUseOtherDisk = (placement: Placement) =>
    targetsOf(placement).length > 0
      ? targetsOf(placement).some(({ disk }) => disk.dev_path !== systemDiskOf(disks))
      : !needsSystemDisk(placement.volume);
  return formatsOf(placementsOnInstall(node, disks).filter(mayUseOtherDisk));
}

/**
 * Selects the edited volumes that only a boot sets up anew. Once Talos has chosen a device for a
 * volume, it keeps to that device. And while a volume has failed, pods start with the empty
 * directory in its place.
 */
const selectStuck = (node: NodeSpec, machine: ConfiguredNode) =>
  editedPlacementsOn(node, machine).filter(
    ({ status, outcome }) =>
      outcome.type !== "kept" && (status?.device !== undefined || status?.phase === "failed"),
  );

/** Adds the disks to the task that edits the volumes, or else to the first task that reboots. */
export function withVolumes(tasks: Task[], node: NodeSpec, machine: ConfiguredNode): Task[] {
  const task =
    tasks.find(({ config }) => editsVolumes(machine.active, config)) ??
    tasks.find(({ action }) => reboots(action));
  if (!task) return tasks;
  const action = { ...task.action, ...formatsOf(pendingPlacementsOn(node, machine)) };
  const needsReboot = action.type === "config" && selectStuck(node, machine).length > 0;
  return tasks.with(tasks.indexOf(task), {
    ...task,
    action: needsReboot ? { ...action, mode: "reboot" } : action,
  });
}

/** Says why the edit of a volume reboots a node. */
export const explainVolumeReboot = (node: NodeSpec, machine: ConfiguredNode): Finding[] =>
  selectStuck(node, machine).map(({ volume }) =>
    warning(`it needs a reboot, because only then do its pods get the volume ${volume.id}`),
  );

/** Whether a boot with the active config would lock a node, or would lose one of its volumes. */
export const endangersBoot = ({ active, details }: ConfiguredNode) =>
  locksState(active) || selectLostAtBoot(details?.volumes?.active).length > 0;

/** Refuses tasks that reboot a node, although they leave such a danger in place. */
export function checkReboots(
  tasks: readonly Task[],
  node: NodeSpec,
  { active, talosVersion, details }: ConfiguredNode,
): Finding[] {
  const first = tasks.find(({ action }) => reboots(action));
  if (!first) return [];
  const before = tasks[tasks.indexOf(first) - 1]?.config ?? active;
  // The reboot opens STATE with the config that is active right before it.
  const locks =
    encryptsState(active) &&
    mayLockState(node.machineConfig, livePartOf(before, first.config, talosVersion));
  return [
    ...(locks ? [refuseLockingReboot()] : []),
    ...refuseLostAtBoot(node, details?.volumes?.declared ?? []),
  ];
}
