import { expect, test } from "vitest";
import type { NodeSpec } from "../../../../lib/rollout/model/declared.ts";
import type { InstallDisks } from "../../../../lib/rollout/observe/install-disk.ts";
import { checkErasedData } from "../../../../lib/rollout/validation/install-data.ts";

/** An install disk with two partitions, whose UUIDs are `photos` and `videos`. */
const disks = {
  all: [{ dev_path: "/dev/sda" }],
  selected: ["/dev/sda"],
  volumes: [
    { parent: "/dev/sda", device: "/dev/sda1", uuid: "photos" },
    { parent: "/dev/sda", device: "/dev/sda2", uuid: "videos" },
  ],
} as unknown as InstallDisks;

const severitiesOf = (eraseData: string[] | undefined, generation: number) =>
  checkErasedData({ hostname: "w1", eraseData } as unknown as NodeSpec, disks, generation).map(
    ({ severity }) => severity,
  );

test.each([
  [undefined, "blocker"],
  [["photos"], "blocker"],
  [["videos"], "blocker"],
  [["photos", "photos"], "blocker"],
  [["photos", "video"], "blocker"],
  [["/dev/sda1", "/dev/sda2"], "blocker"],
  [["videos", "photos"], "warning"],
])("a reinstall over two partitions with eraseData %j gets a %s", (eraseData, severity) => {
  expect(severitiesOf(eraseData, 1)).toEqual([severity]);
});

test("a first installation over two partitions needs them listed too", () => {
  expect(severitiesOf(undefined, 0)).toEqual(["blocker"]);
  expect(severitiesOf(["videos", "photos"], 0)).toEqual(["warning"]);
});

test.each([
  // Other systems use these labels too.
  [["EFI", "BOOT"], 0, "blocker"],
  [["EFI", "STATE", "EPHEMERAL"], 0, "blocker"],
  [["EFI", "STATE", "EPHEMERAL"], 1, undefined],
  // The installer is at work.
  [["EFI", "BIOS", "BOOT", "META"], 0, undefined],
  [["KUBELET"], 1, "blocker"],
  [["LOG"], 1, "blocker"],
  [["CRI", "IMAGECACHE"], 0, undefined],
])("the partitions %j, after %i installations, get: %s", (labels, generation, severity) => {
  const volumes = labels.map((label, index) => {
    return { parent: "/dev/sda", device: `/dev/sda${index + 1}`, label, uuid: label };
  });
  const node = { hostname: "w1" } as NodeSpec;
  expect(checkErasedData(node, { ...disks, volumes }, generation)[0]?.severity).toBe(severity);
});

test("consent for an MBR on a disk without a serial number follows the disk, not its name", () => {
  const node = { hostname: "w1", eraseData: ["/pci0/virtio1#1"] } as unknown as NodeSpec;
  const severityAt = (bus_path: string) => {
    const all = [{ dev_path: "/dev/sda", bus_path }];
    const volumes = [{ parent: "/dev/sda", device: "/dev/sda1" }];
    return checkErasedData(node, { ...disks, all, volumes }, 0)[0]?.severity;
  };
  expect(["/pci0/virtio1", "/pci0/virtio2"].map(severityAt)).toEqual(["warning", "blocker"]);
});
