import { expect, test } from "vitest";
import type { Disk } from "../../../lib/clients/talos/api.ts";
import { isAttached, unrecognizedOn } from "../../../lib/machine-config/disk-contents.ts";

test.each<[Disk, boolean]>([
  [{ dev_path: "/dev/sdc", transport: "iscsi" }, true],
  [{ dev_path: "/dev/sdc", bus_path: "/platform/host2/session1/target2:0:0" }, true],
  [{ dev_path: "/dev/rbd0" }, true],
  [{ dev_path: "/dev/drbd1000" }, true],
  [{ dev_path: "/dev/zd16" }, true],
  [{ dev_path: "/dev/loop3" }, true],
  [{ dev_path: "/dev/nvme2n1", transport: "nvme", model: "Mayastor NVMe controller" }, true],
  [{ dev_path: "/dev/loop0", readonly: true }, false],
  // A local disk with several controllers is below /virtual too.
  [{ dev_path: "/dev/nvme0n1", transport: "nvme", bus_path: "/virtual", model: "KCD6" }, false],
  [{ dev_path: "/dev/sda", transport: "sata", bus_path: "/pci0000:00/ata1" }, false],
])("%j is a pod's volume: %s", (disk, expected) => {
  expect(isAttached(disk)).toBe(expected);
});

const sdb = { dev_path: "/dev/sdb" };
const array = { dev_path: "/dev/md127", secondary_disks: ["sdb"] };

test.each<[string, Disk, Disk[], string, boolean]>([
  ["a UUID", { ...sdb, symlinks: ["/dev/disk/by-uuid/6A3E-11F0"] }, [], "", true],
  ["only a label", { ...sdb, symlinks: ["/dev/disk/by-label/BACKUP"] }, [], "", true],
  ["an array on top", sdb, [array], "", true],
  ["a mapping", { dev_path: "/dev/dm-3" }, [], "", true],
  ["only its ID", { ...sdb, symlinks: ["/dev/disk/by-id/ata-1"] }, [], "", false],
  ["a known filesystem", { ...sdb, symlinks: ["/dev/disk/by-uuid/1"] }, [], "xfs", false],
])("a disk with %s has unrecognized content or not", (_, disk, others, format, expected) => {
  const found = unrecognizedOn(disk, [disk, ...others], [{ device: disk.dev_path, format }]);
  expect(found.length > 0).toBe(expected);
});
