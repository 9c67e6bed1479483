/** The model's volumes do what real Talos 1.14.1 was seen to do, or what its source says. */
import { describe, expect, test } from "vitest";
import { Simulation } from "../simulation.ts";
import {
  byName,
  bySerial,
  directory,
  encrypted,
  key,
  legacyDisk,
  on,
  systemVolume,
  userVolume,
  wholeDisk,
} from "../support/volumes.ts";
import type { NewDisk } from "./disks.ts";
import { kmsAddress } from "./luks.ts";
import { type MachineConfig, type Patch, patchConfig } from "./machine-config.ts";

/** A machine with a third disk, `sdc`, whose config is edited by hand. */
function machineWith(sdc: NewDisk = {}, ...patches: Patch[]) {
  const sim = Simulation.unmanaged({ controlPlane: 1, patches });
  const machine = sim.machine("c1");
  const base = machine.active as MachineConfig;
  machine.disks.add("sdc", sdc);
  return {
    sim,
    machine,
    disks: machine.disks,
    volumes: machine.volumes,
    apply: (...edits: Patch[]) => machine.apply(edits.reduce(patchConfig, base), "no-reboot"),
    reboot: () => [sim.powerCycle("c1"), sim.wait(300)],
    errorOf: (id: string) => machine.volumes.statuses[id]?.error,
  };
}

describe("a new partition", () => {
  test("overwrites a disk with an MBR, but not one with a filesystem", () => {
    const { apply, disks } = machineWith({ holds: "filesystem" });
    disks.add("sdd", { holds: "mbr" });
    apply(userVolume("data", on("!system_disk && disk.serial != 'data'")));
    expect([disks.hasForeignFiles("sdc"), disks.hasForeignFiles("sdd")]).toEqual([true, false]);
  });

  test("waits behind a volume that has failed", () => {
    const { apply, volumes, errorOf } = machineWith();
    apply(userVolume("a", on("system_disk")), userVolume("b", on(byName("sdc"))));
    expect(errorOf("u-a")).toContain("1 have not enough space");
    expect(volumes.statuses["u-b"]?.phase).toBe("waiting");
  });

  test("hides the files of a directory from the next boot on", () => {
    const { apply, reboot, volumes, disks } = machineWith();
    apply(userVolume("data", directory));
    volumes.writeFile("u-data", "photo");
    apply(userVolume("data", on("!system_disk")));
    expect(volumes.filesIn("u-data")).toEqual(["photo"]);
    reboot();
    expect([volumes.filesIn("u-data"), disks.hasFile("photo")]).toEqual([[], true]);
  });
});

describe("a volume on a whole disk", () => {
  test("fails at the next boot if it was a partition, and stays failed until another", () => {
    const { apply, reboot, errorOf } = machineWith();
    const partition = userVolume("data", on(byName("sdc")));
    apply(partition);
    apply(userVolume("data", wholeDisk(byName("sdc"))));
    expect(errorOf("u-data")).toBeUndefined();
    reboot();
    apply(partition);
    expect(errorOf("u-data")).toBe("filesystem type mismatch: gpt != xfs");
    reboot();
    expect(errorOf("u-data")).toBeUndefined();
  });

  test("cannot be selected with system_disk", () => {
    const { apply, errorOf } = machineWith();
    apply(userVolume("data", wholeDisk(`!system_disk && ${bySerial("disk-sdc")}`)));
    expect(errorOf("u-data")).toContain("no such attribute(s): system_disk");
  });

  test("follows its disk's name to another disk", () => {
    const { apply, reboot, disks, volumes } = machineWith();
    disks.add("sdd");
    apply(userVolume("data", wholeDisk(byName("sdc"))));
    disks.swapAtNextBoot("sdc", "sdd");
    reboot();
    expect(volumes.diskOf("u-data")?.serial).toBe("disk-sdd");
  });
});

test("machine.disks on a used disk holds the next boot until it is taken back", () => {
  const { sim, machine, apply, reboot, errorOf } = machineWith({ holds: "gpt" });
  apply(legacyDisk("sdc"));
  expect(errorOf("/dev/sdc-1")).toBe("filesystem type mismatch: ext4 != xfs");
  reboot();
  expect([machine.stage, machine.isReachable]).toEqual(["booting", true]);
  apply();
  sim.wait(120);
  expect(machine.isHealthy).toBe(true);
});

describe("STATE", () => {
  const state = (keys: object[], settings = {}) => systemVolume("STATE", encrypted(keys, settings));

  test("locks the machine at the second boot after a staged config with an unknown option", () => {
    const { sim, machine, reboot } = machineWith({}, state([key.tpm(0)]));
    sim.drift("c1", state([key.tpm(0)], { options: ["submit_from_crypt_cpus"] }), "staged");
    reboot();
    expect(machine.isHealthy).toBe(true);
    reboot();
    expect(machine.isReachable).toBe(false);
  });

  test.each([true, false])("opens with a new key only if a boot has enrolled it: %s", (boots) => {
    const { machine, apply, reboot } = machineWith({}, state([key.tpm(0)]));
    apply(state([key.tpm(0), key.nodeId(1)]));
    if (boots) reboot();
    apply(state([key.nodeId(1)]));
    reboot();
    expect(machine.isReachable).toBe(boots);
  });

  test("stays locked while its key server is away", () => {
    const { sim, machine, reboot } = machineWith({}, state([key.kms(0)]));
    sim.moveKms();
    reboot();
    expect(machine.isReachable).toBe(false);
    sim.moveKms(kmsAddress);
    sim.wait(300);
    expect(machine.isHealthy).toBe(true);
  });
});
