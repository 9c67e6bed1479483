/**
 * Reads the volumes that a machine config asks for, with Talos's defaults.
 *
 * @see internal/volumes/volumeconfig and user_disk_config.go in Talos's controllers/block
 */

import { isDeepStrictEqual } from "node:util";
import { memoize } from "../util/memoize.ts";
import { valueAt } from "../util/values.ts";
import { minorOf } from "../util/versions.ts";
import { bytesOf } from "./install-disk.ts";
import { pathOf } from "./lookup.ts";
import { documentsIn } from "./parse.ts";
import { type Documents, readAll, readByDocument, readSetting } from "./read.ts";
import type { SettingName } from "./settings.ts";
import { encryptionsIn, keyTypeOf, volumeIdOf, volumeKeysIn } from "./volumes.ts";

/** A volume that Talos looks for at each boot, and creates if it finds none. */
export interface WantedVolume {
  /** Talos's ID, such as `u-data` or `EPHEMERAL`, which is also the label of its partition. */
  readonly id: string;
  /** An `array` is a RAID array or a volume group, whose disks phoebe cannot work out. */
  readonly type: "partition" | "disk" | "directory" | "tmpfs" | "array";
  /** A CEL expression, or a device's path. */
  readonly selector: string;
  /** Set for a volume of `machine.disks`, which Talos finds by its number instead of a label. */
  readonly partitionNumber?: number;
  /** Undefined for a raw volume. */
  readonly filesystem: string | undefined;
  readonly isEncrypted: boolean;
  readonly minBytes: number;
  /** As Talos understands it for this kind of volume, such as `30GiB`, `50%` or `-10GiB`. */
  readonly maxSize: string | undefined;
  readonly grows: boolean;
}

const systemDisk = "system_disk";
const mebibyte = 2 ** 20;
/** These are directories on EPHEMERAL, unless a config provisions them. */
const directories = ["ETCD", "CRI", "KUBELET", "LOG"];

/** Whether a volume is one of Talos's own, whose IDs are in capitals. */
export const isSystemVolume = (id: string) => /^[A-Z]+$/.test(id);

/** Whether a type of volume has no partition or disk of its own, so that Talos always finds it. */
export const needsNoDisk = (type: string | undefined) => type === "directory" || type === "tmpfs";

/** Lists a config's volumes, in the order in which Talos creates them (`CompareVolumeConfigs`). */
export const wantedVolumesIn = memoize((config: string): readonly WantedVolume[] => {
  const documents = documentsIn(config);
  const kind = pathOf("systemVolumes", "document");
  const documentIds = ["STATE", "EPHEMERAL", ...directories].map((id) => `${kind} ${id}`);
  const declared = [...readByDocument(documents, "volumeProvisioning").keys()].filter(
    (documentId) => volumeIdOf(documentId) !== "IMAGECACHE" || usesImageCache(documents),
  );
  const maxBytesOf = (volume: WantedVolume) => sizeLimitOf(volume).bytes || Number.MAX_VALUE;
  const sorted = [...new Set([...documentIds, ...declared])]
    .map((documentId) => volumeOf(documents, documentId))
    .concat(legacyVolumesIn(documents))
    .sort(
      (a, b) =>
        waveOf(a) - waveOf(b) ||
        Number(a.grows) - Number(b.grows) ||
        maxBytesOf(a) - maxBytesOf(b) ||
        (a.id < b.id ? -1 : 1),
    );
  const arrays = [...readByDocument(documents, "arrayMembers")].map(
    ([id, match]): WantedVolume => ({ ...plain, id, type: "array", selector: String(match) }),
  );
  return [...sorted, ...arrays];
});

/** Talos's own volumes come first, and last those of `machine.disks`, by their numbers. */
const waveOf = ({ id, partitionNumber = 0 }: WantedVolume) =>
  isSystemVolume(id) ? -1 : partitionNumber;

/** Whether a node takes its images from a cache on its own disk. */
export const usesImageCache = (documents: Documents) =>
  valueAt(readSetting(documents, "imageCache"), "localEnabled") === true ||
  readAll(documents, "imageSources").some((each) => valueAt(each, "local", "enabled") === true);

/** Parses a volume's `maxSize`. At most one of `bytes` and `percent` is not zero. */
export function sizeLimitOf({ maxSize = "" }: WantedVolume) {
  const amount = maxSize.replace(/^-/, "");
  const percent = amount.endsWith("%") ? Math.floor(Number.parseFloat(amount)) : 0;
  return { bytes: bytesOf(amount) ?? 0, percent, isNegative: amount !== maxSize };
}

const plain = {
  type: "partition",
  filesystem: "xfs",
  isEncrypted: false,
  minBytes: 0,
  maxSize: undefined,
  grows: false,
} as const;

/** Returns the filesystem of a volume whose config names none. */
function defaultFilesystemOf(id: string): string | undefined {
  if (id.startsWith("r-")) return undefined;
  if (id.startsWith("s-")) return "swap";
  return id === "IMAGECACHE" ? "ext4" : "xfs";
}

/** Returns a volume's sizes, with Talos's defaults. */
function sizesOf(id: string, provisioning: unknown): Pick<WantedVolume, "minBytes" | "maxSize"> {
  const minBytes = bytesOf(String(valueAt(provisioning, "minSize")));
  const maxSize = valueAt(provisioning, "maxSize")?.toString();
  if (id === "STATE") return { minBytes: 100 * mebibyte, maxSize: "100MiB" };
  // Talos ignores the sign for IMAGECACHE and for a raw volume, and a percentage for IMAGECACHE.
  const unsigned = maxSize?.replace(/^-/, "");
  if (id === "IMAGECACHE") {
    const limit = unsigned?.endsWith("%") ? undefined : (unsigned ?? "1GiB");
    return { minBytes: minBytes ?? 500 * mebibyte, maxSize: limit };
  }
  if (isSystemVolume(id)) return { minBytes: minBytes ?? 2048 * mebibyte, maxSize };
  return {
    minBytes: minBytes || 100 * mebibyte,
    maxSize: id.startsWith("r-") ? unsigned : maxSize,
  };
}

function volumeOf(documents: Documents, documentId: string): WantedVolume {
  const id = volumeIdOf(documentId);
  const read = (name: SettingName) => readByDocument(documents, name).get(documentId);
  const provisioning = read("volumeProvisioning");
  const isDirectory = directories.includes(id) && Object.keys(provisioning ?? {}).length === 0;
  const type = read("dataVolumeType") ?? (isDirectory ? "directory" : "partition");
  return {
    id,
    type: type as WantedVolume["type"],
    selector: String(valueAt(provisioning, "diskSelector", "match") ?? systemDisk).trim(),
    filesystem: read("dataVolumeFilesystem")?.toString() ?? defaultFilesystemOf(id),
    isEncrypted: encryptionsIn(documents).has(id),
    ...sizesOf(id, provisioning),
    grows: Boolean(valueAt(provisioning, "grow") ?? (id === "EPHEMERAL" || type === "disk")),
  };
}

/** Lists the volumes of `machine.disks`, which have IDs such as `/dev/sdb-1`. */
export function legacyVolumesIn(documents: Documents): WantedVolume[] {
  return readAll(documents, "legacyDisks").flatMap((disk) => {
    const selector = String(valueAt(disk, "device"));
    return [valueAt(disk, "partitions") ?? []].flat().map((partition, index) => {
      const minBytes = bytesOf(String(valueAt(partition, "size"))) ?? 0;
      const maxSize = minBytes > 0 ? String(minBytes) : undefined;
      const id = `${selector}-${index + 1}`;
      return { ...plain, id, selector, partitionNumber: index + 1, minBytes, maxSize };
    });
  });
}

/** Whether a config has this volume, with the same settings. */
export const hasVolume = (config: string, volume: WantedVolume) =>
  wantedVolumesIn(config).some((each) => isDeepStrictEqual(each, volume));

/** Whether an edit adds or removes a volume, or changes what Talos looks for. */
export const editsVolumes = (active: string, config: string) =>
  !isDeepStrictEqual(wantedVolumesIn(active), wantedVolumesIn(config));

/**
 * Whether a boot waits for a volume of a config, so that the node does not start without it. From
 * Talos 1.15 on, the container runtime also waits for each volume that has a TPM key.
 *
 * @see `pendingVolumes` in Talos's controllers/hardware/pcr_status.go
 */
export function holdsUpBoot(volume: WantedVolume, config: string, talosVersion: string): boolean {
  if (isSystemVolume(volume.id) || volume.partitionNumber !== undefined) return true;
  const keys = volumeKeysIn(documentsIn(config)).get(volume.id) ?? [];
  return minorOf(talosVersion) >= minorOf("v1.15") && keys.some((key) => keyTypeOf(key) === "tpm");
}

/** Whether a selector can match only the system disk, on any machine. */
export const needsSystemDisk = ({ selector }: WantedVolume) =>
  !/\|\||\?|!\(/.test(selector) && selector.split("&&").some((part) => part.trim() === systemDisk);

/** Lists the partitions that get no space on any machine, because EPHEMERAL fills their disk. */
export function findCrowdedOut(config: string): WantedVolume[] {
  const partitions = wantedVolumesIn(config).filter(
    (volume) => volume.type === "partition" && needsSystemDisk(volume),
  );
  const fillsDisk = ({ id, maxSize = "100%" }: WantedVolume) =>
    id === "EPHEMERAL" && maxSize === "100%";
  return partitions.some(fillsDisk) ? partitions.filter(({ id }) => !isSystemVolume(id)) : [];
}

/** Says that EPHEMERAL leaves a volume no room, and what to do. */
export const describeNoRoom = ({ id }: WantedVolume) =>
  `the volume ${id} gets no space, because EPHEMERAL fills its disk and never shrinks. Before the ` +
  "node is installed, set provisioning.maxSize in a VolumeConfig named EPHEMERAL. Or use another " +
  "disk, or volumeType: directory";
