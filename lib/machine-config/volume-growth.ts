/**
 * Works out whether a boot makes a partition larger. Talos grows a partition at no other time.
 *
 * @see grow.go in Talos's controllers/block/internal/volumes
 */

import type { Disk, DiskContent } from "../clients/talos/api.ts";
import { bytesOf } from "./install-disk.ts";
import type { WantedVolume } from "./volume-layout.ts";

/** Talos ignores a smaller growth. This also covers the backup of the GPT, and alignment. */
const minGrowthBytes = 2 ** 21;

/** Returns the size up to which a volume grows, or 0. Talos applies no percentage to growth. */
export function growthLimitOf({ type, grows, maxSize = "" }: WantedVolume): number {
  return type === "partition" && grows ? bytesOf(maxSize.replace(/^-/, "")) || Infinity : 0;
}

/** Whether a volume is below its limit, and there is free space right behind its partition. */
export function canGrow(
  volume: WantedVolume,
  partition: DiskContent | undefined,
  storage: { readonly disks: readonly Disk[]; readonly contents: readonly DiskContent[] },
): boolean {
  if (!partition?.parent) return false;
  const { parent, offset = 0, bytes = 0 } = partition;
  const diskEnd = storage.disks.find(({ dev_path }) => dev_path === parent)?.size ?? 0;
  const starts = storage.contents
    .filter((each) => each.parent === parent)
    .map((each) => each.offset ?? 0)
    .filter((start) => start > offset);
  const room = Math.min(diskEnd, ...starts) - offset;
  return Math.min(room, growthLimitOf(volume)) - bytes > minGrowthBytes;
}
