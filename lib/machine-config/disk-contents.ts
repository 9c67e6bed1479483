/** Finds what a disk holds although Talos takes it for blank, and what tells it from other disks. */

import type { Disk, DiskContent } from "../clients/talos/api.ts";

/** The devices of Ceph, NBD, DRBD, ZFS and ublk, and the loop device of a pod's raw volume. */
const volumeDevices = /^\/dev\/(rbd|nbd|drbd|zd|ublkb|loop)\d/;
/** The models that the NVMe-oF targets of Longhorn, Mayastor and Linux report. */
const fabricModels = /^(SPDK|Mayastor|Linux$)/;

/** Whether a disk is a volume that a storage driver has attached, such as by iSCSI or RBD. */
export function isAttached(disk: Disk): boolean {
  const { dev_path, bus_path = "", transport, model = "", readonly } = disk;
  // Talos mounts its own images through read-only loop devices.
  if (volumeDevices.test(dev_path)) return !(readonly && dev_path.startsWith("/dev/loop"));
  if (transport === "nvme") return bus_path.includes("nvme-fabrics") || fabricModels.test(model);
  return transport === "iscsi" || bus_path.includes("session");
}

/**
 * Returns the content of a whole disk on which Talos recognizes nothing, if there is a sign of any.
 * udev knows more filesystems than Talos, such as NTFS, exFAT and BitLocker, and links such a disk
 * by its UUID or its label.
 *
 * @param disks - All of the machine's disks.
 */
export function unrecognizedOn(
  disk: Disk,
  disks: readonly Disk[],
  contents: readonly DiskContent[],
): DiskContent[] {
  const { dev_path: device, size: bytes, symlinks = [] } = disk;
  if (contents.some((each) => each.device === device && each.format)) return [];
  const linkIn = (folder: string) =>
    symlinks.find((link) => link.startsWith(folder))?.slice(folder.length);
  const [uuid, label] = [linkIn("/dev/disk/by-uuid/"), linkIn("/dev/disk/by-label/")];
  if (uuid || label) return [{ device, bytes, uuid, label, format: "an unknown filesystem" }];

  const holder = disks.find((each) => each.secondary_disks?.includes(device.slice("/dev/".length)));
  if (holder) return [{ device, bytes, format: `a part of ${holder.dev_path}` }];
  // A logical volume or an opened raw volume belongs to whoever has mapped it.
  return device.startsWith("/dev/dm-") ? [{ device, bytes, format: "a mapped volume" }] : [];
}

type Identified = Pick<Disk, "dev_path" | "serial" | "wwid" | "bus_path">;

/** Returns the field that tells a disk from the others, whatever its name is, if there is one. */
export function identityOf(disk: Identified, disks: readonly Identified[]) {
  const others = disks.filter(({ dev_path }) => dev_path !== disk.dev_path);
  return (["serial", "wwid", "bus_path"] as const).find(
    (each) => disk[each] && !others.some((other) => other[each] === disk[each]),
  );
}

/** Returns a CEL expression that matches only this disk, whatever its name is, if there is one. */
export function stableSelectorOf(
  disk: Identified,
  disks: readonly Identified[],
): string | undefined {
  const key = identityOf(disk, disks);
  return key && `disk.${key} == ${JSON.stringify(disk[key])}`;
}

/** Returns a path for `machine.disks` that leads to this disk, whatever its name is. */
export const stablePathOf = ({ symlinks = [] }: Disk): string | undefined =>
  symlinks.find((link) => link.startsWith("/dev/disk/by-id/")) ??
  symlinks.find((link) => link.startsWith("/dev/disk/by-path/"));
