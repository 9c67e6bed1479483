/** Lists the data that installing Talos would destroy. Only partitions are visible beforehand. */
import type { InstallDisks } from "../install-disk.ts";
import type { DataLoss } from "./loss.ts";

/** The labels of the partitions that Talos only creates on its system disk. */
const systemDiskLabels = ["EFI", "BIOS", "BOOT", "META", "STATE"];
/** These can be on any disk, and hold no data. */
const disposableLabels = ["CRI", "KUBELET", "LOG", "IMAGECACHE"];

/**
 * Returns the labels of the partitions on a disk that a node's `generation` is the consent to erase.
 * EPHEMERAL or ETCD on a second disk outlives the system disk, with all its data.
 */
function coveredLabelsOn(disk: string, { volumes }: InstallDisks): string[] {
  const isSystemDisk = volumes.some(
    ({ parent, label = "" }) => parent === disk && systemDiskLabels.includes(label),
  );
  return [...systemDiskLabels, ...disposableLabels, ...(isSystemDisk ? ["EPHEMERAL", "ETCD"] : [])];
}

/**
 * Lists the other partitions on the install disk, or the disk itself if it is formatted as a whole.
 * Each is named by its UUID, because consent by device name would pass to the next disk that gets
 * that name. If the install disk is unknown, any writable disk may be it.
 */
export function findInstallLosses(hostname: string, disks: InstallDisks | undefined): DataLoss[] {
  // Talos starts an existing installation, and erases nothing.
  if (!disks || disks.talosOn) return [];
  const erased = disks.all.filter(({ dev_path, readonly, cdrom }) =>
    disks.selected ? dev_path === disks.selected[0] : !readonly && !cdrom,
  );

  return erased.flatMap((disk) =>
    disks.volumes
      .filter(({ device, parent, label = "", format = "" }) =>
        parent === disk.dev_path
          ? !coveredLabelsOn(disk.dev_path, disks).includes(label)
          : device === disk.dev_path && !["", "gpt"].includes(format),
      )
      .map(({ device, label, format, uuid, bytes }) => {
        // Some formats, such as Ceph's, have no UUID that Talos reports.
        const diskId = disk.wwid || disk.serial || disk.dev_path;
        const name = uuid ?? diskId + device.slice(disk.dev_path.length).replace(/^./, "#$&");
        const description = [device, label, format].filter(Boolean).join(", ");
        return { hostname, name, description, bytes };
      }),
  );
}
