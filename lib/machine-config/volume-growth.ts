/**
 * Works out whether a boot makes a partition larger. Talos grows a partition at no other time.
 *
 * @see grow.go in Talos's controllers/block/internal/volumes
 */

import { sizeLimitOf, type WantedVolume } from "./volume-layout.ts";

/** A smaller growth is not worth a reboot. */
export const minGrowthBytes = 2 ** 21;

/** Returns the size up to which a volume grows, or 0. Talos ignores a percentage and a sign here. */
export function growthLimitOf(volume: WantedVolume): number {
  return volume.type === "partition" && volume.grows ? sizeLimitOf(volume).bytes || Infinity : 0;
}
