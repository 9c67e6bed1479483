import { expect, test } from "vitest";
import { type DiskSelector, selectDisks } from "../../../lib/machine-config/install-disk.ts";
import { matchesWildcard } from "../../../lib/util/strings.ts";

const disks = [
  { dev_path: "/dev/loop0", size: 4096, readonly: true },
  { dev_path: "/dev/mmcblk0", size: 64e9, transport: "mmc" },
  {
    dev_path: "/dev/nvme0n1",
    size: 2 ** 40,
    transport: "nvme",
    model: "Samsung (980)",
    symlinks: ["/dev/disk/by-id/nvme-1"],
  },
  { dev_path: "/dev/sda", size: 4e12, transport: "sata", rotational: true, serial: "WD-1" },
];

test.each<[DiskSelector, string | undefined]>([
  ["/dev/sda", "sda"],
  ["/dev/disk/by-id/nvme-1", "nvme0n1"],
  ["/dev/sdb", ""],
  ['disk.dev_path == "/dev/sda"', "sda"],
  ['"/dev/disk/by-id/nvme-1" in disk.symlinks', "nvme0n1"],
  ["disk.serial == 'WD-1'", "sda"],
  ["disk.size > 100u * GB && !disk.rotational && !system_disk", "nvme0n1"],
  ["disk.size == 1u * TiB", "nvme0n1"],
  ['glob("Samsung (*", disk.model)', "nvme0n1"],
  ["disk.future_field", undefined],
  [{ type: "ssd" }, "mmcblk0 nvme0n1"],
  [{ type: "sd" }, "mmcblk0"],
  [{ size: ">= 1TiB" }, "nvme0n1 sda"],
  [{ size: "< 1 TB" }, "mmcblk0"],
  [{ size: "64GB" }, "mmcblk0"],
  [{ serial: "WD-*", type: "hdd" }, "sda"],
  [{ model: "Samsung" }, ""],
  [{ size: "1,000 GB" }, ""],
  [{ size: "large" }, undefined],
])("%j selects %j", async (selector, expected) => {
  const selected = await selectDisks(selector, disks);
  expect(selected?.map(({ dev_path }) => dev_path.slice("/dev/".length)).join(" ")).toBe(expected);
});

test.each([
  ["a", "a", true],
  ["a", "ab", false],
  ["*", "", true],
  ["a*b*c", "a-b-b-c", true],
  ["a*b*c", "a-c", false],
  ["a*c", "b-c", false],
  ["a*c", "a-b", false],
  ["ab*bc", "abc", false],
  [`${"*a".repeat(30)}*b`, "a".repeat(60), false],
])("the pattern %s matches %s: %s", (pattern, text, expected) => {
  expect(matchesWildcard(pattern, text)).toBe(expected);
});
