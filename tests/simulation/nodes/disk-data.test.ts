/** An installation, a new volume and a reboot destroy or hide only what the user has listed. */

import { describe, expect, test } from "vitest";
import type { NewDisk } from "../model/disks.ts";
import type { Patch } from "../model/machine-config.ts";
import { Simulation } from "../simulation.ts";
import {
  afterPlanning,
  converge,
  disruptionsOf,
  expectStopped,
  expectSuccess,
  rewriteTalos,
} from "../support/helpers.ts";
import type { RunResult } from "../support/user.ts";
import {
  byName,
  bySerial,
  directory,
  encrypted,
  key,
  legacyDisk,
  on,
  userVolume,
  wholeDisk,
} from "../support/volumes.ts";

const running = (controlPlane = 1) => Simulation.running({ controlPlane, workers: 1 });

/** The names that a run offers for `eraseData` or `--erase-data`. */
const offeredBy = ({ remedies }: RunResult) =>
  remedies.flatMap((remedy) => (remedy.action === "erase-data" ? remedy.names : []));

const ntfs: NewDisk = { holds: "filesystem", format: "ntfs" };
const usedDisks: [string, NewDisk][] = [
  ["a GPT", { holds: "gpt" }],
  ["an MBR", { holds: "mbr" }],
  ["ext4", { holds: "filesystem" }],
  ["NTFS", ntfs],
];

describe("a first installation", () => {
  async function withNewNode(disk: NewDisk) {
    const sim = await running();
    const { disks } = sim.addNode("w2");
    disks.replace("sda", disk);
    return { sim, disks };
  }

  test.each(usedDisks)("erases a disk with %s only with the printed consent", async (_, disk) => {
    const { sim, disks } = await withNewNode(disk);
    const run = await sim.up();
    expectStopped(run, ["blocked", { advice: { action: "erase-data" } }]);
    expect(disks.hasForeignFiles("new-sda")).toBe(true);

    sim.stack.node("w2").eraseData = offeredBy(run);
    await converge(sim);
    expect(disks.system?.serial).toBe("new-sda");
  });

  test("keeps the data of a machine that the confirmed preview did not reach", async () => {
    const { sim, disks } = await withNewNode({ holds: "gpt" });
    const reconnect = sim.inject("unreachable", "w2");
    await sim.preview();
    reconnect();
    expect((await sim.confirm()).outcome).toBe("failed");
    expect(disks.hasForeignFiles("new-sda")).toBe(true);
  });

  test("keeps a data disk that gets the install disk's name after the plan", async () => {
    const { sim, disks } = await withNewNode({});
    afterPlanning(sim, () => disks.rename("sdb", "sda"));
    expectStopped(await sim.up(), ["blocked", { advice: { action: "erase-data" } }]);
  });

  test("of a cluster goes on once its used control plane machine has the consent", async () => {
    const sim = new Simulation({ controlPlane: 3, workers: 1 });
    sim.machine("c1").disks.replace("sda", { holds: "gpt" });
    sim.stack.node("c1").eraseData = offeredBy(await sim.up());
    await converge(sim);
  });
});

describe("an installation that lost power before it wrote META", () => {
  // Seen on real Talos: mkfs.xfs marks BOOT as formatted before it has copied the kernel.
  function interrupt(sim: Simulation, hostname: string): void {
    sim.preinstallTalos(hostname, "v1.14.1");
    Object.assign(sim.machine(hostname).disks.find("META")?.partition ?? {}, {
      filesystem: undefined,
    });
  }
  const refused = { check: "unfinished-install", message: "wipe disk sda --insecure" } as const;

  test.each([1, 2])("is refused in generation %i, until its disk is erased", async (generation) => {
    const sim = new Simulation({ controlPlane: 1 });
    interrupt(sim, "c1");
    sim.stack.node("c1").generation = generation;
    expectStopped(await sim.up(), refused);
    sim.machine("c1").installed = undefined;
    await converge(sim);
  });

  test("stops a restore", async () => {
    const sim = await running();
    sim.wipe("c1");
    interrupt(sim, "c1");
    sim.wait(120);
    expectStopped(await sim.restore(), ["refused", { check: refused.check }]);
  });

  test("is taken for a disk image with the override", async () => {
    const sim = new Simulation({ controlPlane: 1 });
    interrupt(sim, "c1");
    await converge(sim, { allow: ["check/unfinished-install/c1"] });
  });

  test("is not what a board's disk image is taken for", async () => {
    const sim = new Simulation({ controlPlane: 1 });
    interrupt(sim, "c1");
    const schematic = "overlay: { image: siderolabs/sbc-raspberrypi, name: rpi_generic }";
    rewriteTalos("machineFacts", (facts) => ({ ...facts, schematic }));
    const { refusals } = (await sim.preview()).prevented;
    expect(refusals.map(({ check }) => check)).not.toContain("unfinished-install");
  });
});

describe("a new volume", () => {
  const anyDisk = userVolume("big", on("!system_disk", { minSize: "100GiB" }));
  const size = "500GiB";

  test.each<[string, Patch]>([
    ["a partition", anyDisk],
    ["a whole disk", userVolume("big", wholeDisk(bySerial("disk-sdc")), encrypted([key.tpm(0)]))],
    ["machine.disks", legacyDisk("sdc")],
  ])("as %s overwrites a whole disk's NTFS only with the printed consent", async (_, patch) => {
    const sim = await running();
    const { disks } = sim.machine("w1");
    const { filesystem } = disks.add("sdc", { ...ntfs, size });
    sim.stack.patch(patch, "w1");
    const run = await sim.up();
    expectStopped(run, { check: "disk-data" });
    expect(offeredBy(run)).toEqual([filesystem?.uuid]);

    sim.stack.node("w1").eraseData = offeredBy(run);
    expect((await converge(sim)).planText).toMatch(/Erases \/dev\/sdc/);
    expect(disks.hasForeignFiles("sdc")).toBe(false);
  });

  test.each([
    ["sdc", "iscsi"],
    ["rbd0", "rbd"],
    ["nvme1n1", "nvmeOf"],
  ] as const)("never takes a pod's raw volume %s, attached by %s", async (name, attachedBy) => {
    const sim = await running();
    const { serial } = sim.machine("w1").disks.add(name, { size, attachedBy });
    sim.stack.node("w1").eraseData = [serial];
    sim.stack.patch(anyDisk, "w1");
    const run = await sim.up();
    expectStopped(run, { check: "disk-data", message: `/dev/${name}` });
    expect(offeredBy(run)).toEqual([]);
  });

  test("is not refused for a pod's volume that has a filesystem, which Talos leaves alone", async () => {
    const sim = await running();
    sim.machine("w1").disks.add("sdc", { size, attachedBy: "iscsi", holds: "filesystem" });
    sim.machine("w1").disks.add("sdd", { size });
    sim.stack.patch(anyDisk, "w1");
    await converge(sim);
  });
});

describe("a volume that is found by its disk's name", () => {
  const whole = userVolume("data", wholeDisk(byName("sdc")), encrypted([key.nodeId(0)]));
  const stablePath = "/dev/disk/by-id/ata-disk-sdc";
  const cases: [string, Patch, string, Patch][] = [
    ["machine.disks", legacyDisk("sdc"), stablePath, legacyDisk("disk/by-id/ata-disk-sdc")],
    [
      "a whole disk",
      whole,
      'disk.serial == "disk-sdc"',
      { ...whole, ...wholeDisk(bySerial("disk-sdc")) },
    ],
  ];

  async function beside(neighbour: NewDisk, patch: Patch, hostname = "w1", name = "sdd") {
    const sim = await running();
    const { disks } = sim.machine(hostname);
    disks.add("sdc");
    disks.add(name, neighbour);
    sim.stack.node(hostname).patches = [patch];
    await converge(sim);
    return { sim, disks };
  }

  test.each(cases)(
    "as %s gets no reboot until it has the printed selector, which precedes an upgrade",
    async (_, patch, selector, stable) => {
      const { sim, disks } = await beside({ holds: "mbr" }, patch);
      disks.swapAtNextBoot("sdc", "sdd");
      expectStopped(await sim.reboot("w1"), ["refused", { check: "disk-data" }]);
      sim.stack.talosVersion = "v1.14.2";
      expectStopped(await sim.up(), { check: "disk-data", message: `(${selector})` });

      sim.stack.node("w1").patches = [stable];
      await converge(sim);
      expect([disks.swaps, disks.hasForeignFiles("disk-sdd")]).toEqual([1, true]);
    },
  );

  test.each<[string, NewDisk, Patch]>([
    ["NTFS", ntfs, whole],
    ["NTFS in a GPT", { holds: "gpt", format: "ntfs" }, legacyDisk("sdc")],
    ["nothing that is known", {}, whole],
  ])("beside a disk with %s gets a reboot only with consent", async (_, neighbour, patch) => {
    const { sim } = await beside(neighbour, patch);
    const run = await sim.reboot("w1");
    expectStopped(run, ["refused", { check: "disk-data" }]);
    sim.stack.node("w1").eraseData = offeredBy(run);
    expect((await sim.reboot("w1")).outcome).toBe("succeeded");
  });

  test.each<[string, NewDisk, Patch, string]>([
    ["a filesystem that Talos knows", { holds: "filesystem" }, whole, "sdd"],
    ["a disk of another driver", ntfs, whole, "nvme0n1"],
    ["a pod's volume", { attachedBy: "iscsi" }, whole, "sdd"],
    ["any disk, if it has a label", ntfs, userVolume("data", on(byName("sdc"))), "sdd"],
  ])("is rebooted beside %s", async (_, neighbour, patch, name) => {
    const { sim } = await beside(neighbour, patch, "w1", name);
    expect((await sim.reboot("w1")).outcome).toBe("succeeded");
  });

  test("gets no reboot once its disk has gone, because the next disk moves up", async () => {
    const { sim, disks } = await beside(ntfs, whole);
    disks.remove("sdc");
    expectStopped(await sim.reboot("w1"), ["refused", { check: "disk-data" }]);
  });

  test("does not hold up an edit without a reboot", async () => {
    const { sim } = await beside(ntfs, whole);
    sim.stack.patch(userVolume("more", directory), "w1");
    expect(disruptionsOf(await converge(sim))).toEqual([]);
  });

  test("stops an installation, whose reboot precedes the volume's creation", async () => {
    const patches = [userVolume("data", on(byName("sdc")))];
    const sim = new Simulation({ controlPlane: 1, patches });
    sim.machine("c1").disks.add("sdc");
    sim.machine("c1").disks.add("sdd", ntfs);
    expectStopped(await sim.up(), { check: "disk-data", message: 'disk.serial == "disk-sdc"' });
  });

  test("does not stop an installation that formats both disks anyway", async () => {
    const patches = ["sdc", "sdd"].map((name) => userVolume(name, on(byName(name))));
    const sim = new Simulation({ controlPlane: 1, patches });
    for (const name of ["sdc", "sdd"]) sim.machine("c1").disks.add(name);
    await converge(sim);
  });

  test("stops a restore, which reboots the node, until the other disk is named", async () => {
    const { sim } = await beside({ holds: "mbr" }, whole, "c1");
    const repair = sim.inject("etcdDown", "c1");
    sim.wait(120);
    const run = await sim.restore();
    expectStopped(run, ["only-copy", "c1:disk-sdd#1"]);
    sim.user.eraseData = offeredBy(run);
    sim.after("reset c1", repair);
    await expectSuccess(sim, sim.restore());
  });
});

describe("the blank disk that replaces a volume's disk", () => {
  const formats = /Talos formats \/dev\/sdc .* for the volume u-data/;
  async function withReplacedDisk(hostname: string) {
    const sim = await running();
    sim.machine(hostname).disks.add("sdc", { size: "500GiB" });
    sim.stack.patch(userVolume("data", on("!system_disk", { minSize: "100GiB" })), hostname);
    await converge(sim);
    sim.machine(hostname).disks.replace("sdc", { size: "500GiB" });
    return sim;
  }

  test("is named by phoebe reboot", async () => {
    const sim = await withReplacedDisk("w1");
    expect((await sim.reboot("w1")).log.join("\n")).toMatch(formats);
  });

  test("is named before a restore", async () => {
    const sim = await withReplacedDisk("c1");
    sim.injectUntil("reset c1", "etcdDown", "c1");
    sim.wait(120);
    const warnings: string[] = [];
    sim.user.askConsent = async (plan) => void warnings.push(...plan.warnings);
    await sim.restore();
    expect(warnings.join("\n")).toMatch(formats);
  });
});

describe("the files in a volume's directory", () => {
  const data = userVolume("data", on(bySerial("disk-sdc")));

  test.each<[string, Patch, string]>([
    ["a user volume", data, "/var/mnt/data"],
    ["machine.disks", legacyDisk("sdc"), "/var/mnt/legacy"],
  ])("are hidden by %s only with the printed consent", async (_, patch, path) => {
    const sim = await running();
    sim.machine("w1").disks.add("sdc");
    sim.machine("w1").volumePaths.push(`${path}/db`);
    sim.stack.patch(patch, "w1");
    const run = await sim.up();
    expectStopped(run, { check: "disk-data", message: `over the files in ${path}` });
    sim.stack.node("w1").eraseData = offeredBy(run);
    await converge(sim);
  });

  test.each(["ExistingVolumeConfig", "ExternalVolumeConfig"])("stop an %s", async (kind) => {
    const sim = await running();
    sim.machine("w1").volumePaths.push("/var/mnt/old/db");
    sim.stack.patch({ apiVersion: "v1alpha1", kind, name: "old" }, "w1");
    expectStopped(await sim.up(), { check: "disk-data", message: "/var/mnt/old" });
  });

  test("stop the edit of an existing volume that is missing, but no reboot", async () => {
    const old = { apiVersion: "v1alpha1", kind: "ExistingVolumeConfig", name: "old" };
    const sim = Simulation.unmanaged({ controlPlane: 1, workers: 1, patches: [old] });
    sim.machine("w1").volumePaths.push("/var/mnt/old/db");
    sim.stack.talosVersion = "v1.14.2";
    expect((await sim.preview()).prevented.refusals).toEqual([]);
    sim.stack.node("w1").patches = [{ ...old, discovery: { volumeSelector: { match: "true" } } }];
    expectStopped(await sim.up(), { check: "disk-data", message: "/var/mnt/old" });
  });

  test("need no consent for a volume that is that directory", async () => {
    const sim = await running();
    sim.machine("w1").volumePaths.push("/var/mnt/data/db");
    sim.stack.patch(userVolume("data", directory), "w1");
    await converge(sim);
  });

  test("stop a new key for a locked volume, but no upgrade that leaves it locked", async () => {
    const sim = await running();
    const w1 = sim.machine("w1");
    w1.disks.add("sdc");
    sim.stack.patch({ ...data, ...encrypted([key.kms(0)]) }, "w1");
    await converge(sim);
    const address = "https://other.example:4443";
    sim.moveKms(address);
    sim.powerCycle("w1");
    sim.wait(300);
    w1.volumes.writeFile("u-data", "written-meanwhile");
    sim.stack.talosVersion = "v1.14.2";
    await converge(sim);

    sim.stack.node("w1").patches = [{ ...data, ...encrypted([key.kms(0, address)]) }];
    expectStopped(await sim.up(), { check: "disk-data", message: "/var/mnt/data" });
  });

  test("hold up the repair of a failed volume, but no reboot after which it still fails", async () => {
    const sim = await running();
    const w1 = sim.machine("w1");
    w1.disks.add("sdc");
    sim.stack.patch(data, "w1");
    await converge(sim);
    w1.disks.replace("sdc");
    sim.powerCycle("w1");
    sim.wait(300);
    w1.volumes.writeFile("u-data", "written-meanwhile");
    expect((await sim.reboot("w1")).outcome).toBe("succeeded");

    sim.stack.node("w1").patches = [userVolume("data", on(bySerial("new-sdc")))];
    expectStopped(await sim.up(), { check: "disk-data", message: "/var/mnt/data" });
  });
});

test("a volume's repair that is killed after its live part gets its reboot from the next run", async () => {
  const sim = await running();
  const w1 = sim.machine("w1");
  w1.disks.add("sdc");
  sim.stack.patch(userVolume("data", on(bySerial("disk-sdc"))), "w1");
  await converge(sim);
  w1.disks.replace("sdc");
  sim.powerCycle("w1");
  sim.wait(300);
  const { boots } = w1;
  sim.stack.node("w1").patches = [userVolume("data", on(bySerial("new-sdc"))), "network"];
  let kills = 0;
  sim.onEveryCall(() => {
    if (w1.persisted?.text.includes("new-sdc") && kills++ === 0) sim.kill();
  }, "after");
  expect([(await sim.up()).outcome, w1.volumes.isReady("u-data")]).toEqual(["killed", true]);
  sim.wait(120);
  await converge(sim);
  expect(w1.boots).toBe(boots + 1);
});

describe("a wipe", () => {
  test.each([
    ["/var/lib/kubelet/local-path/db", "/var/lib/kubelet/local-path"],
    ["/var/lib/kubelet/app_state/db", "/var/lib/kubelet/app_state"],
    ["/var/cache/registry/blobs", "/var/cache"],
    ["/var/log/loki/chunks", "/var/log/loki"],
    ["/var/system/mine/db", "/var/system/mine"],
  ])("lists a pod's files in %s", async (path, name) => {
    const sim = await running();
    sim.machine("w1").volumePaths.push(path);
    const run = await sim.removeNode("w1", "reset");
    expectStopped(run, ["only-copy"]);
    expect(offeredBy(run)).toEqual([`w1:${name}`]);
  });
});
