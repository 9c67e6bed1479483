/**
 * Works out where a volume can end up if its selector uses a device's name. Linux names disks in the
 * order in which they answer, so at any boot a disk can get the name of another of its kind.
 */
import type { Disk } from "../clients/talos/api.ts";
import { isAttached } from "./disk-contents.ts";
import { selectDisks } from "./install-disk.ts";
import {
  type Placement,
  placeVolumes,
  type Storage,
  type Target,
  targetsOf,
  targetsOn,
} from "./volume-placement.ts";

/** A placement that allows for other names at the next boot. */
export interface BootPlacement extends Placement {
  /** Absent unless Talos would overwrite another disk that got the selected name. */
  readonly afterSwap?: {
    readonly targets: readonly Target[];
    /** The disks that the selector matches now. */
    readonly selected: readonly Disk[];
    /** All of the machine's disks. */
    readonly disks: readonly Disk[];
  };
}

const deviceNames = /\/dev\/(?!disk\/)\w+/g;

/** Returns what the names of one driver's disks have in common, such as `sd` or `nvme`. */
const kindOf = (path: string) => /^\/dev\/(sd|vd|xvd|[a-z]*)/.exec(path)?.[1];

/** Like `placeVolumes`, and adds what a swap of names would do to each volume. */
export async function placeForBoot(
  config: string,
  storage: Storage,
  systemDisk: string | undefined,
  formerDisks?: Readonly<Record<string, string>>,
): Promise<BootPlacement[]> {
  const placements = await placeVolumes(config, storage, systemDisk, formerDisks);
  if (!systemDisk) return placements;
  const { disks } = storage;
  const formatted = placements.flatMap(targetsOf).map(({ disk }) => disk);
  // Pods attach their volumes after the boot.
  const local = disks.filter((disk) => disk.dev_path !== systemDisk && !isAttached(disk));

  const withSwaps = async (placement: Placement): Promise<BootPlacement> => {
    const { volume } = placement;
    const mentioned = volume.selector.match(deviceNames) ?? [];
    const usesName = mentioned.length > 0 || volume.selector.includes("dev_path");
    if (!usesName || volume.type === "array" || volume.type === "directory") return placement;
    const names = [...disks.map(({ dev_path }) => dev_path), ...mentioned];
    const selected = (await selectDisks(volume.selector, disks, systemDisk)) ?? [];
    const targets: Target[] = [];
    for (const disk of local.filter((each) => !selected.includes(each))) {
      const renamed = names
        .filter((name) => kindOf(name) === kindOf(disk.dev_path))
        .map((name) => ({ ...disk, dev_path: name }));
      const matches = await selectDisks(volume.selector, renamed);
      if (matches?.length) targets.push(...targetsOn(disk, volume, storage));
    }
    // Nothing is lost in free space, nor on a blank disk that this boot formats in any case.
    const harmed = targets.filter(
      ({ disk, usesFreeSpace, overwrites }) =>
        overwrites.length > 0 || !(usesFreeSpace || formatted.includes(disk)),
    );
    if (harmed.length === 0) return placement;
    return { ...placement, afterSwap: { targets: harmed, selected, disks } };
  };
  return Promise.all(placements.map(withSwaps));
}
