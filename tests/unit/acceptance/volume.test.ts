import { describe, expect, test, vi } from "vitest";
import type { Disk, DiskContent } from "../../../lib/clients/talos/api.ts";
import { RetryableError } from "../../../lib/util/errors.ts";
import type { Machine } from "../../acceptance/machines.ts";
import { kubectl, talosctl } from "../../acceptance/programs.ts";
import { checkVolume, chooseDataDisk, writeFiles } from "../../acceptance/volume.ts";
import { runTool } from "../../support/programs.ts";

vi.mock("../../acceptance/programs.ts", () => ({ kubectl: vi.fn(), talosctl: vi.fn() }));
vi.mock("../../support/programs.ts", () => ({ runTool: vi.fn() }));

const gibibyte = 2 ** 30;
const c1: Machine = {
  hostname: "c1",
  role: "controlplane",
  address: "192.0.2.1",
  installDisk: "/dev/vda",
};

describe("the choice of a data disk", () => {
  const disk = (name: string, fields: Partial<Disk> = {}) =>
    ({ dev_path: `/dev/${name}`, size: 8 * gibibyte, ...fields }) as Disk;
  const choose = (disks: Disk[], contents: DiskContent[] = [], devices = ["/dev/vdb"]) =>
    chooseDataDisk(c1, { disks: [disk("vda"), ...disks], contents }, devices);
  const partitioned = (device: string, label: string, gibibytes: number): DiskContent[] => [
    { device, format: "gpt" },
    { device: `${device}1`, parent: device, label, format: "xfs", bytes: gibibytes * gibibyte },
  ];

  test.each([
    ["its WWID", { wwid: "eui.1", serial: "S1" }, 'disk.wwid == "eui.1" && '],
    ["its serial number", { serial: "S1" }, 'disk.serial == "S1" && '],
    ["its size, if it has no identity", {}, ""],
    ["its size, if its serial number is shared", { serial: "0" }, ""],
  ])("selects the named disk by %s", async (_, fields, identity) => {
    const other = disk("vdc", { serial: "0", size: 4 * gibibyte });
    expect(await choose([disk("vdb", fields), other])).toEqual({
      device: "/dev/vdb",
      selector: `${identity}disk.size == 8589934592u && !system_disk`,
    });
  });

  test("skips a disk that only its path tells from another, because paths can shift", async () => {
    expect(await choose([disk("vdb"), disk("vdc")])).toEqual({
      skipReason: "c1 has another disk that could be mistaken for /dev/vdb",
    });
  });

  test.each([
    ["free space beside another partition", partitioned("/dev/vdb", "other", 6)],
    ["the volume of an earlier run", partitioned("/dev/vdb", "u-acceptance", 8)],
  ])("uses %s", async (_, contents) => {
    expect(await choose([disk("vdb")], contents)).toMatchObject({ device: "/dev/vdb" });
  });

  test.each(["/dev/vda", "/dev/vdb"])("takes no other disk in place of %s", async (device) => {
    expect(await choose([disk("vdc")], [], [device])).toEqual({
      skipReason: `c1 has no ${device} besides its install disk`,
    });
  });

  test.each([
    ["is too small", { size: gibibyte / 2 }, []],
    ["is full", {}, partitioned("/dev/vdb", "other", 7.5)],
    ["has a filesystem", {}, [{ device: "/dev/vdb", format: "ext4" }]],
    ["has an MBR", {}, [{ device: "/dev/vdb" }, { device: "/dev/vdb1", parent: "/dev/vdb" }]],
  ])("skips a disk that %s", async (_, fields, contents) => {
    expect(await choose([disk("vdb", fields)], contents)).toEqual({
      skipReason: "c1 has no room on /dev/vdb",
    });
  });

  test("skips a machine that would mount an earlier volume from a disk that is not named", async () => {
    const contents = partitioned("/dev/vdc", "u-acceptance", 1);
    expect(await choose([disk("vdb"), disk("vdc")], contents)).toEqual({
      skipReason: "c1 has an earlier run's volume on /dev/vdc1",
    });
  });
});

describe("the file on the volume", () => {
  const mounted = "/dev/vda4 /var xfs rw 0 0\n/dev/vdb1 /var/mnt/acceptance xfs rw 0 0\n";

  function answer(mounts: string, content: string): void {
    vi.mocked(talosctl).mockImplementation(async (_, verb, path) => {
      if (verb === "get") return '{"spec": {"phase": "ready", "location": "/dev/vdb1"}}';
      return path === "/proc/mounts" ? mounts : content;
    });
  }

  test("passes if it has this run's line", async () => {
    answer(mounted, "run-2 c1\n");
    expect(await checkVolume("run-2", c1)).toEqual([]);
  });

  test("fails if it has an earlier run's line", async () => {
    answer(mounted, "run-1 c1\n");
    expect(await checkVolume("run-2", c1)).toEqual([expect.stringContaining('found "run-1 c1"')]);
  });

  test("fails if it is on EPHEMERAL, even with the right line", async () => {
    answer("/dev/vda4 /var xfs rw 0 0\n", "run-2 c1\n");
    expect(await checkVolume("run-2", c1)).toEqual([expect.stringContaining("is not mounted")]);
  });

  test("is not written before the volume is mounted", async () => {
    answer("", "");
    vi.mocked(runTool).mockClear();
    await expect(writeFiles("run-2", [c1])).rejects.toThrow(RetryableError);
    expect(runTool).not.toHaveBeenCalled();
  });

  test("fails with the message of a pod that could not write it", async () => {
    answer(mounted, "");
    vi.mocked(kubectl).mockResolvedValue("acceptance-writer-c1   Failed   Read-only file system\n");
    await expect(writeFiles("run-2", [c1])).rejects.toThrow(/could not write.*Read-only/s);
  });
});
