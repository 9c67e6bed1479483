/** The plan names each disk that Talos writes to, and an edit of a volume survives the next boot. */

import { describe, expect, test } from "vitest";
import { parseAllDocuments } from "yaml";
import { formatPlan } from "../../../lib/rollout/format/plan.ts";
import type { Patch } from "../model/machine-config.ts";
import { Simulation } from "../simulation.ts";
import {
  afterPlanning,
  converge,
  disruptionsOf,
  expectFailed,
  expectRefused,
  expectStopped,
  previewText,
  rewriteTalos,
  statusText,
} from "../support/helpers.ts";
import { defaultTimeouts } from "../support/stack.ts";
import {
  byName,
  bySerial,
  directory,
  encrypted,
  key,
  legacyDisk,
  on,
  rawVolume,
  swapVolume,
  systemVolume,
  userVolume,
  wholeDisk,
} from "../support/volumes.ts";

const newCluster = (patches: Patch[] = []) =>
  Simulation.running({ controlPlane: 1, workers: 2, patches, stack: defaultTimeouts });

/** Replaces the patches of w1. */
function declare(sim: Simulation, ...patches: Patch[]): void {
  sim.stack.node("w1").patches = patches;
}

/**
 * A cluster whose w1 has the blank disks sdc and sdd, and these volumes with a file in u-data. Its
 * user accepts that a swap of names formats sdd.
 */
async function withVolumes(...patches: Patch[]) {
  const sim = await newCluster();
  const w1 = sim.machine("w1");
  w1.disks.add("sdc");
  w1.disks.add("sdd");
  sim.stack.node("w1").eraseData = ["disk-sdd"];
  declare(sim, ...patches);
  await converge(sim);
  if (w1.volumes.isReady("u-data")) w1.volumes.writeFile("u-data", "photo");
  return { sim, w1 };
}

/** Makes an edit on w1 as version 0.7 did, without a check. */
function editWithoutCheck(sim: Simulation, patch: Patch): void {
  sim.drift("w1", patch);
  declare(sim, patch);
  sim.wait(10);
}

function cutPower(sim: Simulation): void {
  sim.powerCycle("w1");
  sim.wait(300);
}

const partition = userVolume("data", on(byName("sdc")));
const whole = userVolume("data", wholeDisk(byName("sdc")));

describe("a new volume", () => {
  test.each<[string, Patch, string]>([
    ["a partition", partition, "u-data"],
    ["a whole disk", whole, "u-data"],
    ["encrypted", { ...partition, ...encrypted([key.nodeId(0)]) }, "u-data"],
    ["a raw volume", rawVolume("osd", on(byName("sdc"))), "r-osd"],
    ["swap", swapVolume("one", on(byName("sdc"))), "s-one"],
    ["machine.disks", legacyDisk("sdc"), "/dev/sdc-1"],
  ])("has its disk in the plan, if it is %s", async (_, patch, id) => {
    const { sim } = await withVolumes();
    declare(sim, patch);
    const text = await previewText(sim);
    expect(text).toContain(`No node reboots. Formats the new volume ${id} on w1.`);
    expect(text).toContain(`; formats /dev/sdc (69 GB, QEMU HARDDISK) for ${id}`);
    expect(disruptionsOf(await converge(sim))).toEqual([]);
  });

  test("names all disks that Talos could choose", async () => {
    const { sim } = await withVolumes();
    declare(sim, userVolume("data", on("!system_disk")));
    expect(await previewText(sim)).toMatch(
      /formats free space on \/dev\/sdb .* or formats \/dev\/sdc .* or \/dev\/sdd .* for u-data/,
    );
  });

  test("takes the free space beside another volume without an override or a reboot", async () => {
    const { sim } = await withVolumes(partition);
    declare(sim, partition, userVolume("more", on(byName("sdc"))));
    const run = await converge(sim);
    expect(run.planText).toContain("formats free space on /dev/sdc");
    expect(disruptionsOf(run)).toEqual([]);
  });

  test("formats nothing if its partition is there already", async () => {
    const { sim, w1 } = await withVolumes(partition);
    declare(sim);
    await converge(sim);
    declare(sim, partition);
    expect((await converge(sim)).planText).toContain("No disk is erased.");
    expect(w1.volumes.filesIn("u-data")).toEqual(["photo"]);
  });

  test.each<[string, Patch]>([
    ["a partition", partition],
    ["machine.disks", legacyDisk("sdc")],
    ["one of several disks", userVolume("data", on("!system_disk"))],
  ])("needs consent to overwrite a disk with an MBR, as %s", async (_, patch) => {
    const sim = await newCluster();
    sim.machine("w1").disks.add("sdc", { holds: "mbr" });
    declare(sim, patch);
    const run = await sim.up();
    expectStopped(run, { check: "disk-data", message: 'eraseData: ["disk-sdc#1"]' });

    sim.stack.node("w1").eraseData = ["disk-sdc#1"];
    expect((await converge(sim)).planText).toMatch(/Erases \/dev\/sdc .* on w1\./);
  });

  test("is rolled back at once if it takes a whole disk whose MBR Talos cannot format", async () => {
    const sim = await newCluster();
    sim.machine("w1").disks.add("sdc", { holds: "mbr" });
    declare(sim, whole);
    expectStopped(await sim.up(), { check: "disk-data" });
    sim.stack.node("w1").eraseData = ["disk-sdc#1"];
    const run = await sim.up();
    expectFailed(run, ["rolled-back", "partition table"]);
    expect(run.seconds).toBeLessThan(120);
  });

  test("of machine.disks needs consent for a partition that Talos does not recognize", async () => {
    const sim = await newCluster();
    sim.machine("w1").disks.add("sdc", { holds: "gpt", format: "" });
    declare(sim, legacyDisk("sdc"));
    expectStopped(await sim.up(), { check: "disk-data" });
  });

  test.each([
    ["machine.disks", "gpt", legacyDisk("sdc"), "would find ext4"],
    ["a whole disk", "gpt", whole, "would find gpt"],
  ] as const)("is refused as %s on a used disk with %s", async (_, holds, patch, message) => {
    const sim = await newCluster();
    sim.machine("w1").disks.add("sdc", { holds });
    declare(sim, patch);
    expectStopped(await sim.up(), { check: "volume-format", message });
  });

  test.each<[string, Patch[], string]>([
    ["selects no disk", [userVolume("data", on(byName("sdx")))], "selects no disk"],
    ["is too large", [userVolume("data", on("!system_disk", { minSize: "1TB" }))], "no room"],
    ["cannot be evaluated", [userVolume("data", on("disk.size.unknown()"))], "cannot tell"],
    ["takes one of two disks", [userVolume("data", wholeDisk("disk.size > 1u"))], "several"],
    ["uses system_disk for a disk", [userVolume("data", wholeDisk("!system_disk"))], "system_disk"],
    [
      "loses its room to another",
      [
        userVolume("a", on(byName("sdc"), { minSize: "1GiB" })),
        userVolume("data", on(byName("sdc"), { minSize: "1GiB" })),
      ],
      "no room",
    ],
  ])("stops the preview if it %s", async (_, patches, message) => {
    const { sim } = await withVolumes();
    declare(sim, ...patches);
    const run = await sim.up();
    expectRefused(run, "volume-disk", "check/volume-disk/w1");
    expect(run.error).toContain(message);
  });

  test("of a RAID array stops the preview, because its disks are unknown", async () => {
    const { sim } = await withVolumes();
    const provisioning = { volumeSelector: { match: "!system_disk" } };
    declare(sim, { apiVersion: "v1alpha1", kind: "RAIDArrayConfig", name: "md", provisioning });
    expectRefused(await sim.up(), "volume-disk", "check/volume-disk/w1");
  });

  test("is not put on a disk that the confirmed preview did not name", async () => {
    const { sim, w1 } = await withVolumes();
    declare(sim, partition);
    await sim.preview();
    w1.disks.rename("sdc", "sdd");
    expectStopped(await sim.confirm(), { check: "exceeds-preview" });
  });

  test("is not put on a disk that appears after the plan", async () => {
    const { sim, w1 } = await withVolumes();
    declare(sim, partition);
    afterPlanning(sim, () => w1.disks.replace("sdc"));
    expectStopped(await sim.up(), ["exceeds-plan", "formats /dev/sdc"]);
  });

  test("may format a disk according to a preview that reaches no node, which then binds", async () => {
    const { sim } = await withVolumes();
    declare(sim, partition);
    const ends = ["c1", "w1", "w2"].map((hostname) => sim.inject("unreachable", hostname));
    const text = formatPlan(await sim.preview()).join("\n");
    expect(text).toContain("May format the new volume u-data on w1.");
    for (const end of ends) end();
    expect((await sim.confirm()).outcome).toBe("succeeded");
  });

  test("is named before the reboot that creates it again on a replaced disk", async () => {
    const { sim, w1 } = await withVolumes(partition);
    w1.disks.replace("sdc");
    sim.stack.talosVersion = "v1.14.2";
    expect(await previewText(sim)).toMatch(/w1 .*reboots; formats \/dev\/sdc/);
  });
});

describe("a new machine", () => {
  test("has the disks of its volumes in the plan", async () => {
    const sim = new Simulation({ controlPlane: 1, patches: [partition] });
    sim.machine("c1").disks.add("sdc");
    expect((await converge(sim)).planText).toMatch(/erasing \/dev\/sda .*; formats \/dev\/sdc/);
  });

  test("needs consent for a volume on a disk with an MBR", async () => {
    const sim = new Simulation({ controlPlane: 1, patches: [partition] });
    sim.machine("c1").disks.add("sdc", { holds: "mbr" });
    expectStopped(await sim.up(), { check: "disk-data" });
  });

  test("has the partitions of an MBR on its install disk listed", async () => {
    const sim = new Simulation({ controlPlane: 1 });
    sim.machine("c1").disks.replace("sda", { holds: "mbr" });
    sim.stack.node("c1").eraseData = ["new-sda#1"];
    expect(await previewText(sim)).toContain("the installation erases new-sda#1 (/dev/sda1)");
  });
});

describe("an existing volume", () => {
  const asDirectory = userVolume("data", directory);
  const edits: [string, Patch, Patch][] = [
    ["a partition becomes a whole disk", partition, whole],
    ["a directory becomes a partition", asDirectory, userVolume("data", on(byName("sdd")))],
    ["a partition becomes a directory", partition, asDirectory],
    ["a whole disk becomes a partition", whole, partition],
    ["a whole disk selects another disk", whole, userVolume("data", wholeDisk(byName("sdd")))],
    ["its filesystem changes", partition, { ...partition, filesystem: { type: "ext4" } }],
    ["it gets encrypted", partition, { ...partition, ...encrypted([key.nodeId(0)]) }],
  ];
  const rawEncrypted = rawVolume("osd", on(byName("sdc")), encrypted([key.nodeId(0)]));
  const notSystem = userVolume("data", wholeDisk("!system_disk"));

  test.each(edits)("is refused if %s", async (_, before, after) => {
    const { sim } = await withVolumes(before);
    declare(sim, after);
    expectStopped(await sim.up(), { check: "volume-format" });
  });

  test.each([...edits, ["a whole disk gets system_disk", whole, notSystem] as const])(
    "gets no reboot after an unchecked edit in which %s, until that is taken back",
    async (_, before, after) => {
      const { sim, w1 } = await withVolumes(before);
      editWithoutCheck(sim, after);
      expectStopped(await sim.reboot("w1"), ["refused", "it cannot reboot safely"]);
      sim.stack.node("w1").talosVersion = "v1.14.2";
      expectStopped(await sim.up(), "it cannot reboot safely");

      declare(sim, before);
      await converge(sim);
      expect(w1.volumes.filesIn("u-data")).toEqual(["photo"]);
    },
  );

  test.each([
    ["has become a whole disk", partition, whole],
    ["has got system_disk", whole, notSystem],
  ])("that %s, and has failed at a boot, is back after an undo", async (_, before, after) => {
    const { sim, w1 } = await withVolumes(before);
    editWithoutCheck(sim, after);
    cutPower(sim);
    declare(sim, before);
    expect(disruptionsOf(await converge(sim))).toEqual(["drain w1", "reboot w1"]);
    expect(w1.volumes.filesIn("u-data")).toEqual(["photo"]);
  });

  test.each([
    ["gets", rawVolume("osd", on(byName("sdc"))), rawEncrypted],
    ["loses", rawEncrypted, rawVolume("osd", on(byName("sdc")))],
  ])("is refused if it is raw, and %s its encryption", async (_, before, after) => {
    const { sim } = await withVolumes(before);
    declare(sim, after);
    expectStopped(await sim.up(), { check: "volume-format" });
  });

  test("that is raw needs consent to be encrypted after it was removed", async () => {
    const { sim } = await withVolumes(rawVolume("osd", on(byName("sdc"))));
    declare(sim);
    await converge(sim);
    declare(sim, rawEncrypted);
    expectStopped(await sim.up(), { check: "disk-data" });
  });

  test("is refused if its new selector also matches a loop device", async () => {
    const { sim, w1 } = await withVolumes(whole);
    w1.disks.remove("sdd");
    const loop = { dev_path: "/dev/loop0", bus_path: "/virtual", readonly: true };
    rewriteTalos("blockDevices", (disks) => [loop, ...disks]);
    declare(sim, userVolume("data", wholeDisk('!(disk.serial in ["system", "data"])')));
    expectStopped(await sim.up(), { check: "volume-disk", message: "several" });
  });

  test("is not rolled back to an unchecked selector that finds another disk", async () => {
    const { sim, w1 } = await withVolumes(whole);
    editWithoutCheck(sim, userVolume("data", wholeDisk(byName("sdd"))));
    declare(sim, whole, "crashKubelet", "needsReboot");
    expectFailed(await sim.up(), ["not-rolled-back", { about: "may not find" }]);
    expect(w1.volumes.filesIn("u-data")).toEqual(["photo"]);
  });

  describe("whose disk has gone, while a disk with an MBR matches its selector", () => {
    async function withDeadDisk() {
      const selector = "disk.serial == 'disk-sdc' || disk.serial == 'disk-sde'";
      const { sim, w1 } = await withVolumes(userVolume("data", on(selector)));
      w1.disks.remove("sdc");
      w1.disks.add("sde", { holds: "mbr" });
      return { sim, w1 };
    }

    test("keeps phoebe reboot from overwriting that disk", async () => {
      const { sim } = await withDeadDisk();
      expectStopped(await sim.reboot("w1"), ["refused", { check: "disk-data" }]);
    });

    test.each<[string, Patch[]]>([
      ["its removal", []],
      ["its new selector", [userVolume("data", on(bySerial("disk-sdd")))]],
    ])("gets %s before an upgrade", async (_, patches) => {
      const { sim, w1 } = await withDeadDisk();
      declare(sim, ...patches);
      sim.stack.node("w1").talosVersion = "v1.14.2";
      await converge(sim);
      expect(w1.disks.hasForeignFiles("sde")).toBe(true);
    });
  });

  test("of machine.disks whose disk has gone gets no reboot, which would not end", async () => {
    const { sim, w1 } = await withVolumes(legacyDisk("sdc"));
    w1.disks.remove("sdc");
    expectStopped(await sim.reboot("w1"), ["refused", { check: "volume-disk" }]);
  });

  test("takes another spelling of its selector without a reboot or a warning", async () => {
    const { sim } = await withVolumes(whole);
    declare(sim, userVolume("data", wholeDisk(bySerial("disk-sdc"))));
    const run = await converge(sim);
    expect(disruptionsOf(run)).toEqual([]);
    expect(run.planText).toContain("No disk is erased.");
    expect(run.plan?.shown.warnings).toEqual([]);
  });

  test("is not refused because its selector also matches a disk that a pod has attached", async () => {
    const { sim, w1 } = await withVolumes(whole);
    w1.disks.remove("sdd");
    const attached = { dev_path: "/dev/sdz", serial: "disk-iscsi", bus_path: "/platform/session1" };
    rewriteTalos("blockDevices", (disks) => [...disks, attached]);
    declare(sim, userVolume("data", wholeDisk('disk.serial.startsWith("disk-")')));
    await converge(sim);
  });

  test("is not called removed if an existing volume takes over its mount point", async () => {
    const { sim } = await withVolumes(legacyDisk("sdc"));
    declare(sim, { apiVersion: "v1alpha1", kind: "ExistingVolumeConfig", name: "legacy" });
    expect(await previewText(sim)).not.toContain("is removed");
  });

  test("gets another type if one run removes it, and the next declares it", async () => {
    const { sim } = await withVolumes(asDirectory);
    declare(sim);
    await converge(sim);
    declare(sim, userVolume("data", wholeDisk(bySerial("disk-sdc"))));
    expectStopped(await sim.up(), { check: "disk-data", message: "over the files" });
    sim.stack.node("w1").eraseData = ["/var/mnt/data"];
    await converge(sim);
  });

  test("moves to a new disk with a reboot, once its own disk has gone", async () => {
    const { sim, w1 } = await withVolumes(userVolume("data", wholeDisk(bySerial("disk-sdc"))));
    w1.disks.remove("sdc");
    declare(sim, userVolume("data", wholeDisk(bySerial("disk-sdd"))));
    expect(await previewText(sim)).toMatch(/config: reboots; formats \/dev\/sdd/);
    await converge(sim);
    expect(w1.volumes.diskOf("u-data")?.serial).toBe("disk-sdd");
  });

  test.each<[string, Patch]>([
    ["a partition for ETCD", systemVolume("ETCD", on("!system_disk"))],
    ["encrypting EPHEMERAL", systemVolume("EPHEMERAL", encrypted([key.nodeId(0)]))],
  ])("%s gets the advice for a setting that needs a reinstallation", async (_, patch) => {
    const sim = await newCluster();
    sim.stack.patch(patch, "c1");
    const message = "#change-a-setting-that-needs-a-reinstallation";
    expectStopped(await sim.up(), { check: "volume-format", message });
  });
});

describe("STATE", () => {
  const state = (keys: object[], settings?: object) =>
    systemVolume("STATE", encrypted(keys, settings));
  const ephemeral = (keys: object[], settings?: object) =>
    systemVolume("EPHEMERAL", encrypted(keys, settings));
  const nodeId = [key.nodeId(0)];
  const valid = { options: ["no_read_workqueue"] };
  const invalid = { options: ["submit_from_crypt_cpus"] };
  const otherKms = "https://other.example:4443";
  const expectBoots = (sim: Simulation) => {
    cutPower(sim);
    expect(sim.machine("w1").isHealthy).toBe(true);
  };

  test.each([invalid, { cipher: "aes-cbc" }])("does not take %j", async (settings) => {
    const sim = await newCluster([state(nodeId)]);
    declare(sim, state(nodeId, settings));
    expectStopped(await sim.up(), { check: "volume-encryption" });
  });

  test("of a new machine does not take an unknown option", async () => {
    const sim = new Simulation({ controlPlane: 1, patches: [state(nodeId, invalid)] });
    expectStopped(await sim.up(), { check: "volume-encryption" });
  });

  test("takes valid options without a reboot", async () => {
    const sim = await newCluster([state(nodeId)]);
    declare(sim, state(nodeId, valid));
    expect(disruptionsOf(await converge(sim))).toEqual([]);
    expectBoots(sim);
  });

  test.each<[string, string, Patch[]]>([
    ["alone", "v1.14.1", []],
    ["with an upgrade", "v1.14.2", []],
    ["with an edit that reboots", "v1.14.1", ["needsReboot"]],
  ])("gets no reboot with an unknown option, which is taken back %s", async (_, version, more) => {
    const sim = await newCluster([state(nodeId)]);
    editWithoutCheck(sim, state(nodeId, invalid));
    expectStopped(await sim.reboot("w1"), ["refused", { check: "volume-encryption" }]);
    declare(sim, state(nodeId), ...more);
    sim.stack.talosVersion = version;
    await converge(sim);
    expectBoots(sim);
  });

  test("loses no key in the run that takes an unknown option back", async () => {
    const keys = [...nodeId, key.tpm(1)];
    const sim = await newCluster([state(keys)]);
    editWithoutCheck(sim, state(keys, invalid));
    declare(sim, state(nodeId));
    expectStopped(await sim.up(), { check: "volume-encryption", message: "may lock it" });
  });

  test("is not rolled back to an unknown option", async () => {
    const sim = await newCluster([state(nodeId)]);
    editWithoutCheck(sim, state(nodeId, invalid));
    declare(sim, state(nodeId), "crashKubelet");
    expectFailed(await sim.up(), ["not-rolled-back", { about: "may not find" }]);
    expect(sim.machine("w1").active?.text).not.toContain("submit_from");
  });

  test("gets another key in two runs", async () => {
    const sim = await newCluster([state(nodeId)]);
    declare(sim, state([...nodeId, key.tpm(1)]));
    await converge(sim);
    declare(sim, state([key.tpm(1)]));
    await converge(sim);
    expectBoots(sim);
  });

  const both = [...nodeId, key.tpm(1)];
  const legacy = (keys: object[]) => ({
    machine: { systemDiskEncryption: { state: { provider: "luks2", keys } } },
  });
  const enrolledKeysOf = (sim: Simulation) => sim.machine("w1").volumes.statuses.STATE?.keyTypes;

  /** A cluster on Talos 1.13, which takes these settings only staged. */
  async function onOldTalos(patch: Patch): Promise<Simulation> {
    const stack = { ...defaultTimeouts, talosVersion: "v1.13.5" };
    const sim = new Simulation({ controlPlane: 1, workers: 2, stack });
    declare(sim, patch);
    await converge(sim);
    const w1 = sim.machine("w1");
    const apply = w1.apply.bind(w1);
    const stagedOnly = (text = "") =>
      ["systemDiskEncryption", "udev"].map(
        (name) => parseAllDocuments(text)[0]?.toJS().machine[name],
      );
    w1.apply = (config, mode) => {
      if (mode === "no-reboot")
        expect(stagedOnly(config.text)).toEqual(stagedOnly(w1.active?.text));
      apply(config, mode);
    };
    return sim;
  }

  test.each<[string, (keys: object[]) => Patch, number]>([
    ["the legacy form", legacy, 3],
    ["a document", state, 2],
  ])("gets a removed key back in a rollback on Talos 1.13, in %s", async (_, form, reboots) => {
    const sim = await onOldTalos(form(both));
    const { boots } = sim.machine("w1");
    const udev = { machine: { udev: { rules: ['KERNEL=="a"'] } } };
    declare(sim, form(nodeId), udev, "crashKubelet");
    expectFailed(await sim.up(), ["rolled-back"]);
    expect(sim.machine("w1").boots - boots).toBe(reboots);
    expect(enrolledKeysOf(sim)).toHaveLength(2);
  });

  test("gets a removed key back in the undo of a rollout on Talos 1.13", async () => {
    const sim = await onOldTalos(legacy(both));
    declare(sim, legacy(nodeId));
    sim.stack.node("w2").patches = ["crashKubelet"];
    expectFailed(await sim.up(), ["rolled-back"]);

    declare(sim, legacy(both));
    sim.stack.node("w2").patches = [];
    expect(await previewText(sim)).toContain("reboots twice");
    await converge(sim);
    expect(enrolledKeysOf(sim)).toHaveLength(2);
  });

  test("gets no new key on Talos 1.13 because another setting is reverted", async () => {
    const sim = await onOldTalos(legacy(nodeId));
    declare(sim, legacy(nodeId), "sysctl");
    sim.stack.node("w2").patches = ["crashKubelet"];
    expectFailed(await sim.up(), ["rolled-back"]);

    declare(sim, legacy(both));
    sim.stack.node("w2").patches = [];
    expectStopped(await sim.up(), { check: "volume-keys", message: "would not enroll" });
  });

  test("gets a new key on Talos 1.13 only after its keys have moved into a document", async () => {
    const sim = await onOldTalos(legacy(nodeId));
    for (const patch of [legacy(both), state(both)]) {
      declare(sim, patch);
      expectStopped(await sim.up(), { check: "volume-keys", message: "would not enroll" });
    }
    for (const keys of [nodeId, both, [key.tpm(1)]]) {
      declare(sim, state(keys));
      await converge(sim);
    }
    expectBoots(sim);
  });

  test("keeps its old key until a boot has enrolled the new one", async () => {
    const sim = await newCluster([state(nodeId)]);
    editWithoutCheck(sim, state([...nodeId, key.tpm(1)]));
    declare(sim, state([key.tpm(1)]));
    expectStopped(await sim.up(), { check: "volume-keys", message: "not enrolled" });
  });

  test("keeps the address of its only KMS", async () => {
    const sim = await newCluster([state([key.kms(0)])]);
    declare(sim, state([key.kms(0, otherKms)]));
    expectRefused(await sim.up(), "kms-address", "check/kms-address/w1");
  });

  test.each([
    ["a second KMS", [key.kms(0)], [key.kms(0), key.kms(1, otherKms)]],
    ["another address", [key.kms(0), key.nodeId(1)], [key.kms(0, otherKms), key.nodeId(1)]],
  ])("is rolled back from %s that does not answer, and stays open", async (_, before, after) => {
    const sim = await newCluster([state(before)]);
    declare(sim, state(after));
    expectFailed(await sim.up(), ["rolled-back", "encryption keys of STATE"]);
    expectBoots(sim);
  });

  test("gets no upgrade before the new address of its only KMS", async () => {
    const sim = await newCluster([state([key.kms(0)])]);
    sim.moveKms(otherKms);
    declare(sim, state([key.kms(0, otherKms)]));
    sim.stack.node("w1").talosVersion = "v1.14.2";
    expectStopped(await sim.up({ allow: ["check/kms-address/w1"] }), {
      check: "volume-encryption",
    });
  });

  test("follows a KMS that has moved already, with the override", async () => {
    const sim = await newCluster([state([key.kms(0)]), ephemeral([key.kms(0)])]);
    sim.moveKms(otherKms);
    declare(sim, state([key.kms(0, otherKms)]), ephemeral([key.kms(0, otherKms)]));
    await converge(sim, { allow: ["check/kms-address/w1"] });
    expectBoots(sim);
  });
});

describe("a failed volume", () => {
  test("that holds up a boot comes first in the stop and the status, without a long wait", async () => {
    const { sim, w1 } = await withVolumes(legacyDisk("sdc"));
    w1.disks.add("sde", { holds: "gpt" });
    w1.disks.swapAtNextBoot("sdc", "sde");
    sim.stack.node("w1").talosVersion = "v1.14.2";
    const run = await sim.up();
    expectFailed(run, ["verification-failed", /^its volume \/dev\/sdc-1 .*type mismatch/]);
    expect(run.seconds).toBeLessThan(300);
    expect((await sim.status()).diagnosis[0]?.message).toContain("volume /dev/sdc-1");
  });

  test("fails its node although no document declares it", async () => {
    const sim = await newCluster();
    const { boots } = sim.machine("w1");
    const failed = { LOG: { phase: "failed", error: "filesystem type mismatch: ext4 != xfs" } };
    rewriteTalos("osSettings", (status) =>
      sim.machine("w1").boots > boots ? { volumes: { ...status.volumes, ...failed } } : status,
    );
    expectFailed(await sim.reboot("w1"), ["verification-failed", "its volume LOG"]);
    expect(await statusText(sim)).toContain("volume LOG");
  });

  test("only warns if it had failed before the rollout", async () => {
    const { sim, w1 } = await withVolumes(partition);
    w1.disks.remove("sdc");
    cutPower(sim);
    sim.stack.talosVersion = "v1.14.2";
    const run = await converge(sim);
    expect(run.planText).toContain("Talos has not set up the volume u-data");
  });

  test("gets a replaced disk with a reboot, so that no pod keeps the empty directory", async () => {
    const { sim, w1 } = await withVolumes(userVolume("data", on(bySerial("disk-sdc"))));
    w1.disks.replace("sdc");
    cutPower(sim);
    declare(sim, userVolume("data", on(bySerial("new-sdc"))));
    expect(disruptionsOf(await converge(sim))).toEqual(["drain w1", "reboot w1"]);
  });

  test("holds up a new volume, which does not wait for the timeout", async () => {
    const { sim, w1 } = await withVolumes(partition);
    w1.disks.remove("sdc");
    cutPower(sim);
    declare(sim, partition, userVolume("more", on(byName("sdd"))));
    const run = await sim.up({ allow: ["check/volume-disk/w1"] });
    expectFailed(run, ["rolled-back", "it waits for the volume u-data"]);
    expect(run.seconds).toBeLessThan(120);
  });

  test("names the disk of the volume that it holds up, when it is removed", async () => {
    const { sim, w1 } = await withVolumes(partition);
    w1.disks.remove("sdc");
    cutPower(sim);
    const more = userVolume("more", on(byName("sdd")));
    editWithoutCheck(sim, more);
    expect(await previewText(sim)).toContain("formats /dev/sdd");
  });

  test("is not rolled back to the config with which it had failed", async () => {
    const { sim, w1 } = await withVolumes(partition);
    w1.disks.remove("sdc");
    cutPower(sim);
    declare(sim, userVolume("data", on(byName("sdx"))));
    const run = await sim.up({ allow: ["check/volume-disk/w1"] });
    expectFailed(run, ["not-rolled-back", { about: "failing with its previous config too" }]);
  });

  test("whose keys went with the system disk is replaced by the guide's steps", async () => {
    const keys = encrypted([{ ...key.tpm(0), lockToState: true }]);
    const locked = userVolume("data", on(byName("sdc")), keys);
    const { sim, w1 } = await withVolumes(locked);
    sim.wipe("w1");
    sim.wait(120);
    sim.stack.node("w1").generation = 2;
    expectFailed(await sim.up(), ["verification-failed", /u-data does not work: error opening/]);

    declare(sim);
    await converge(sim);
    expect((await sim.reboot("w1")).outcome).toBe("succeeded");
    w1.disks.drop("u-data");
    declare(sim, locked);
    await converge(sim);
    expect(w1.volumes.hasFailure).toBe(false);
  });

  test("that is on another disk after a reboot fails its node, and returns by its serial", async () => {
    const { sim, w1 } = await withVolumes(whole);
    w1.disks.swapAtNextBoot("sdc", "sdd");
    sim.stack.talosVersion = "v1.14.2";
    expectFailed(await sim.up(), ["verification-failed", /u-data .* on another disk/]);
    expect(sim.machine("w2").image.talosVersion).toBe("v1.14.1");

    declare(sim, userVolume("data", wholeDisk(bySerial("disk-sdc"))));
    await converge(sim);
    expect(w1.volumes.filesIn("u-data")).toEqual(["photo"]);
  });

  test("is not what a partition becomes if its disk only gets another name", async () => {
    const { sim, w1 } = await withVolumes(partition);
    w1.disks.swapAtNextBoot("sdc", "sdd");
    expect((await sim.reboot("w1")).outcome).toBe("succeeded");
  });
});
