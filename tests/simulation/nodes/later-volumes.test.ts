/** A new machine gets a volume on a disk that looks blank only after that disk has been read. */

import { describe, expect, test } from "vitest";
import type { NewDisk } from "../model/disks.ts";
import type { Patch } from "../model/machine-config.ts";
import { type Setup, Simulation } from "../simulation.ts";
import {
  afterPlanning,
  converge,
  disruptionsOf,
  expectFailed,
  expectSuccess,
  killUpAfter,
  previewText,
  recordCalls,
} from "../support/helpers.ts";
import type { RunResult } from "../support/user.ts";
import * as build from "../support/volumes.ts";

const blank: NewDisk = { size: "500GiB" };
const raw: NewDisk = { ...blank, holds: "filesystem", format: "raw" };
const bigDisk = build.on("!system_disk", { minSize: "100GiB" });
const volume = build.userVolume("big", bigDisk);
const hasRawData = ["refused", { check: "disk-data", fact: "data without a signature" }] as const;

const offeredBy = ({ remedies }: RunResult) =>
  remedies.flatMap((remedy) => (remedy.action === "erase-data" ? remedy.names : []));

function addDisk(sim: Simulation, hostname: string, disk: NewDisk, patch: Patch = volume) {
  const { disks, volumes } = sim.machine(hostname);
  disks.add("sdc", disk);
  sim.stack.patch(patch, hostname);
  return { sim, hostname, disks, volumes };
}

async function joining(disk: NewDisk, patch: Patch = volume, hostname = "w2", setup?: Setup) {
  const sim = await Simulation.running({ controlPlane: 1, workers: 1, ...setup });
  sim.addNode(hostname);
  return addDisk(sim, hostname, disk, patch);
}

async function reinstalling(disk: NewDisk, hostname: string) {
  const sim = await Simulation.running({ controlPlane: 3, workers: 1 });
  sim.wipe(hostname);
  sim.wait(300);
  sim.stack.node(hostname).generation = 2;
  return addDisk(sim, hostname, disk);
}

async function bringingUp(disk: NewDisk, hostname: string, workers = 1, hasCniRelease = false) {
  const sim = new Simulation({ controlPlane: workers > 0 ? 3 : 1, workers });
  if (hasCniRelease) sim.stack.releases = [{ name: "apps/cilium", isManaged: false, isCni: true }];
  return addDisk(sim, hostname, disk);
}

async function preinstalled(disk: NewDisk, talosVersion: string) {
  const arranged = await joining(disk);
  arranged.sim.preinstallTalos("w2", talosVersion);
  return arranged;
}

type Arrange = (disk: NewDisk) => ReturnType<typeof joining>;

describe.each<[string, Arrange]>([
  ["a worker that joins", (disk) => joining(disk)],
  ["a control plane node that joins", (disk) => joining(disk, volume, "c2")],
  ["a reinstalled worker", (disk) => reinstalling(disk, "w1")],
  ["a reinstalled control plane node", (disk) => reinstalling(disk, "c2")],
  ["a new cluster's only node", (disk) => bringingUp(disk, "c1", 0)],
  ["a new cluster's worker", (disk) => bringingUp(disk, "w1")],
  ["a worker that awaits the CNI's release", (disk) => bringingUp(disk, "w1", 1, true)],
  ["a control plane node that awaits the CNI's release", (disk) => bringingUp(disk, "c2", 1, true)],
  ["a machine with Talos on its disk", (disk) => preinstalled(disk, "v1.14.0")],
  ["a machine with an older Talos on its disk", (disk) => preinstalled(disk, "v1.13.3")],
])("%s", (_, arrange) => {
  test("keeps raw data until the printed consent is given", async () => {
    const { sim, hostname, disks, volumes } = await arrange(raw);
    const run = await sim.up();
    expectFailed(run, hasRawData);
    expectFailed(await sim.up(), hasRawData);
    expect(disks.hasForeignFiles("sdc")).toBe(true);

    sim.stack.node(hostname).eraseData = offeredBy(run);
    await converge(sim);
    expect(volumes.isReady("u-big")).toBe(true);
  });

  test("gets its volume on a blank disk in one run", async () => {
    const { sim, volumes } = await arrange(blank);
    await converge(sim);
    expect(volumes.isReady("u-big")).toBe(true);
  });

  test.each([0, 600])("gets its volume %i seconds after a killed installation", async (seconds) => {
    const { sim, hostname, volumes } = await arrange(blank);
    await killUpAfter(sim, `applyConfig ${hostname} maintenance`);
    sim.wait(seconds);
    await converge(sim);
    expect(volumes.isReady("u-big")).toBe(true);
  });
});

describe.each<[string, Patch]>([
  ["a raw volume", build.rawVolume("big", bigDisk)],
  ["swap", build.swapVolume("big", bigDisk)],
  ["a whole disk", build.userVolume("big", build.wholeDisk(build.bySerial("disk-sdc")))],
  ["machine.disks", build.legacyDisk("disk/by-id/ata-disk-sdc")],
])("%s", (_, patch) => {
  test.each(["v1.13.3", "v1.14.1"])("takes only a blank disk on Talos %s", async (talosVersion) => {
    const setup = { stack: { talosVersion } };
    const { sim, disks } = await joining(raw, patch, "w2", setup);
    expectFailed(await sim.up(), hasRawData);
    expect(disks.hasForeignFiles("sdc")).toBe(true);
    await converge((await joining(blank, patch, "w2", setup)).sim);
  });
});

describe("an installation", () => {
  const configsAndReads = /^(beginsWithZeros|applyConfig)/;

  test("shows the volume that waits in its preview, and in its stop", async () => {
    const { sim } = await joining(raw);
    expect(await previewText(sim)).toContain("for data without a signature before it adds u-big");
    expect((await sim.up()).error).toContain("is installed, but runs without u-big");
  });

  test.each<[string, Patch, string[]]>([
    ["eraseData lists the disk", volume, ["disk-sdc"]],
    ["the volume takes free space", build.userVolume("big", build.on(build.bySerial("data"))), []],
  ])("takes no further step if %s", async (_, patch, eraseData) => {
    const { sim } = await joining(raw, patch);
    sim.stack.node("w2").eraseData = eraseData;
    const calls = recordCalls(sim, configsAndReads);
    await converge(sim);
    expect(calls).toEqual(["applyConfig w2 maintenance"]);
  });

  test("keeps the volumes that are on other disks in its first config", async () => {
    const { sim, volumes } = await joining(raw);
    sim.stack.patch(build.userVolume("small", build.on(build.bySerial("data"))), "w2");
    expectFailed(await sim.up(), hasRawData);
    expect(volumes.isReady("u-small")).toBe(true);
  });

  test("adds the volume while another node is down", async () => {
    const { sim, volumes } = await joining(blank);
    sim.after("applyConfig w2 maintenance", () => sim.inject("powerOff", "w1"));
    await sim.up();
    expect(volumes.isReady("u-big")).toBe(true);
  });

  test("needs consent for a disk that cannot be read", async () => {
    const { sim } = await joining(blank);
    sim.before("beginsWithZeros", () => sim.injectFor(60, "pullFails", "w2"));
    expect(offeredBy(await sim.up())).toEqual(["disk-sdc"]);
  });

  test("does not format a disk that has appeared since its plan", async () => {
    const { sim, disks } = await joining(blank);
    afterPlanning(sim, () => disks.add("sdd", blank));
    expectFailed(await sim.up(), ["exceeds-plan"]);
  });

  test("keeps raw data if it is tried again with a corrected config", async () => {
    const { sim, disks } = await joining(raw);
    const heal = sim.inject("installFails", "w2");
    await killUpAfter(sim, "applyConfig w2 maintenance");
    sim.wait(60);
    expect(await previewText(sim)).toMatch(/retries installing .*before it adds u-big/);
    sim.after("applyConfig w2 no-reboot", heal);
    expectFailed(await sim.up(), hasRawData);
    expect(disks.hasForeignFiles("sdc")).toBe(true);
  });

  test("reads the disk of a machine that the preview has not reached", async () => {
    const { sim, disks } = await joining(raw);
    const heal = sim.inject("unreachable", "w2");
    expect(await previewText(sim)).toContain("may format a disk for u-big");
    heal();
    expectFailed(await sim.confirm(), hasRawData);
    expect(disks.hasForeignFiles("sdc")).toBe(true);
  });

  test("can go on without the refused volume", async () => {
    const { sim, disks } = await joining(raw);
    expectFailed(await sim.up(), hasRawData);
    sim.stack.node("w2").patches = [];
    await converge(sim);
    expect(disks.hasForeignFiles("sdc")).toBe(true);
  });

  test("is followed by a reboot if pods have used the directory of the refused volume", async () => {
    const { sim, volumes } = await joining(raw);
    expectFailed(await sim.up(), hasRawData);
    sim.wait(600);
    volumes.writeFile("u-big", "replica");
    sim.stack.node("w2").eraseData = ["disk-sdc"];
    const run = await sim.up();
    expect(offeredBy(run)).toEqual(["disk-sdc", "/var/mnt/big"]);
    sim.stack.node("w2").eraseData = offeredBy(run);
    expect(disruptionsOf(await converge(sim))).toContain("reboot w2");
  });
});

test("a new cluster's workers are read together, so that one run asks for all consents", async () => {
  const { sim } = await bringingUp(raw, "w1", 2);
  addDisk(sim, "w2", raw);
  const calls = recordCalls(sim, /^beginsWithZeros/);
  await sim.up();
  expect(calls.sort()).toEqual(["beginsWithZeros w1", "beginsWithZeros w2"]);
});

test("a system volume on a disk that looks blank needs consent before the installation", async () => {
  const { sim, disks } = await joining(raw, build.systemVolume("EPHEMERAL", bigDisk));
  const run = await sim.up();
  expect([run.outcome, run.changes, offeredBy(run)]).toEqual(["failed", [], ["disk-sdc"]]);
  expect(disks.hasForeignFiles("sdc")).toBe(true);
  sim.stack.node("w2").eraseData = offeredBy(run);
  await converge(sim);
});

describe("a restore that installs a member", () => {
  async function lost(disk: NewDisk) {
    const sim = await Simulation.running({ controlPlane: 1, workers: 1 });
    sim.wipe("c1");
    sim.wait(300);
    return addDisk(sim, "c1", disk);
  }

  test("adds its volume on a blank disk", async () => {
    const { sim, volumes } = await lost(blank);
    await expectSuccess(sim, sim.restore());
    expect(volumes.isReady("u-big")).toBe(true);
  });

  test("says after a kill that the volume is still missing", async () => {
    const { sim } = await lost(blank);
    sim.after("applyConfig c1 maintenance", () => sim.kill());
    await sim.restore();
    sim.wait(300);
    await expectSuccess(sim, sim.restore());
    expect(sim.history()).toContain("c1 runs without u-big. After the restore, run");
  });

  test("leaves a disk with raw data to the next run, which asks for consent", async () => {
    const { sim, disks } = await lost(raw);
    await expectSuccess(sim, sim.restore());
    expect(sim.history()).toMatch(/c1 runs without u-big .*data without a signature/);
    expectFailed(await sim.up(), hasRawData);
    expect(disks.hasForeignFiles("sdc")).toBe(true);
  });
});
