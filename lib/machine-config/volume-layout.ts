/**
 * Reads the volumes that Talos creates on a new node. It creates its own first, and EPHEMERAL takes
 * all the space that it may.
 *
 * @see internal/volumes in Talos's controllers/block
 */
import { valueAt } from "../util/values.ts";
import { bytesOf } from "./install-disk.ts";
import { documentsIn } from "./parse.ts";
import { readByDocument } from "./read.ts";
import { volumeIdOf } from "./volumes.ts";

/** A volume that needs a partition or a disk. */
export interface WantedVolume {
  /** Its partition's label, such as `u-data` or `EPHEMERAL`. */
  readonly id: string;
  /** A CEL expression. */
  readonly selector: string;
  /** Zero if it is not set. */
  readonly minBytes: number;
  /** As it is written, such as `30GiB` or `50%`. */
  readonly maxSize: string | undefined;
}

const systemDisk = "system_disk";

/** Returns EPHEMERAL, and the user, raw and swap volumes that are created after it. */
export function volumeLayoutIn(config: string): {
  ephemeral: WantedVolume;
  others: WantedVolume[];
} {
  const all = [...readByDocument(documentsIn(config), "volumeProvisioning")]
    .filter(([, provisioning]) => provisioning)
    .map(([id, provisioning]) => volumeOf(volumeIdOf(id), provisioning));
  return {
    ephemeral: all.find(({ id }) => id === "EPHEMERAL") ?? volumeOf("EPHEMERAL", {}),
    // Talos's own volumes have names in capitals.
    others: all.filter(({ id }) => !/^[A-Z]/.test(id)),
  };
}

const volumeOf = (id: string, provisioning: unknown): WantedVolume => ({
  id,
  selector: String(valueAt(provisioning, "diskSelector", "match") ?? systemDisk).trim(),
  minBytes: bytesOf(String(valueAt(provisioning, "minSize"))) ?? 0,
  maxSize: valueAt(provisioning, "maxSize")?.toString(),
});

/** Whether a selector can match only the system disk, on any machine. */
export const needsSystemDisk = ({ selector }: WantedVolume) =>
  !/\|\||\?|!\(/.test(selector) && selector.split("&&").some((part) => part.trim() === systemDisk);

/** Whether EPHEMERAL leaves no space on its disk. */
export const fillsDisk = ({ maxSize }: WantedVolume) => !maxSize || maxSize === "100%";

/** Says that a volume has no room, and what to do. */
export const describeNoRoom = ({ id }: WantedVolume) =>
  `the volume ${id} gets no space, because EPHEMERAL fills its disk and never shrinks. Before the ` +
  "node is installed, set provisioning.maxSize in a VolumeConfig named EPHEMERAL. Or use another " +
  "disk, or volumeType: directory";
