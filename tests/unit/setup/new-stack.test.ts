import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { inspectMachine } from "../../../cli/init/inspect.ts";
import { askQuestions } from "../../../cli/init/questions.ts";
import {
  type Disk,
  type Machine,
  rankInstallDisks,
  selectorOf,
  suggestControlPlane,
} from "../../../lib/setup/new-stack.ts";
import { UserError } from "../../../lib/util/errors.ts";
import { disk, machine } from "./new-stack.fixtures.ts";

const withFilesystem = (name: string) => ({ volumes: [{ type: "partition", name }] });

describe("the suggested install disk", () => {
  const best = (...disks: Disk[]) => rankInstallDisks(disks)[0]?.id;

  test.each<[string, Disk[], string | undefined]>([
    ["is the one without data", [disk("a", withFilesystem("xfs")), disk("b", { size: 2e12 })], "b"],
    [
      "is fast",
      [disk("a", { rotational: true }), disk("b", { transport: "mmc" }), disk("c", { size: 2e12 })],
      "c",
    ],
    [
      "is the smallest that is large enough",
      [disk("a", { size: 2e12 }), disk("b", { size: 16e9 }), disk("c")],
      "c",
    ],
    ["is never a USB disk", [disk("a", { transport: "usb" })], undefined],
    [
      "is never the medium that the machine booted",
      [disk("a", { volumes: [{ type: "disk", name: "iso9660", label: "TALOS_V1_14_1" }] })],
      undefined,
    ],
    [
      "is never a CD, nor too small",
      [disk("a", { cdrom: true }), disk("b", { readonly: true }), disk("c", { size: 4e9 })],
      undefined,
    ],
    [
      "is the one that already has Talos",
      [
        disk("a"),
        disk("b", { transport: "mmc", volumes: [{ type: "partition", partition_label: "META" }] }),
      ],
      "b",
    ],
  ])("%s", (_, disks, expected) => {
    expect(best(...disks)).toBe(expected);
  });
});

test("the generated disk selector matches only the chosen disk", async () => {
  // Use few distinct values, so that disks often share a serial number, WWID or bus path.
  const text = fc.constantFrom("a", "b", "", undefined);
  const spec = fc.record({ serial: text, wwid: text, bus_path: text });
  await fc.assert(
    fc.property(fc.array(spec, { minLength: 1, maxLength: 5 }), (specs) => {
      const disks = specs.map((ids, index) => ({ ...disk(`sd${index}`), ...ids }) as Disk);
      for (const chosen of disks) {
        const selector = selectorOf(chosen, disks);
        const [, key = "dev_path", value = selector] =
          /^disk\.(\w+) == "(.*)"$/.exec(selector) ?? [];
        expect(disks.filter((other) => other[key as "serial"] === value)).toEqual([chosen]);
      }
    }),
  );
});

test("the suggested control plane has one or three machines, preferring fast disks", () => {
  const sdCardMachine = machine(1, { disks: [disk("mmcblk0", { transport: "mmc" })] });
  const suggestedNumbers = (...machines: Machine[]) =>
    suggestControlPlane(machines).map(({ address }) => address.at(-1));
  expect(suggestedNumbers(sdCardMachine, machine(2))).toEqual(["2"]);
  expect(suggestedNumbers(machine(3), sdCardMachine, machine(2))).toEqual(["3", "1", "2"]);
  expect(suggestedNumbers(sdCardMachine, machine(2), machine(3), machine(4), machine(5))).toEqual([
    "2",
    "3",
    "4",
  ]);
});

describe("static addresses", () => {
  test.each([
    ["10.0.0.11", "one unique address per machine"],
    ["10.0.0.11,10.0.1.12", "not in the network"],
    ["10.0.0.2,10.0.0.1", "already the address of a machine"],
    ["10.0.0.11,10.0.0.254", "is the gateway"],
    ["10.0.0.11,10.0.0.255", "broadcast address"],
    ["10.0.0.11,10.0.0.8", "The virtual IP 10.0.0.8 is already"],
  ])("%s is refused", async (addresses, reason) => {
    const options = { stack: "unused", addresses, vip: "10.0.0.8" };
    await expect(askQuestions([machine(1), machine(2)], options)).rejects.toThrow(reason);
  });

  test("an empty virtual IP is asked for, not quoted", async () => {
    const answers = askQuestions([machine(1), machine(2)], { stack: "unused", vip: "" });
    await expect(answers).rejects.toThrow("Enter the virtual IP.");
  });
});

test.each([
  ["holds an ISO image", { volumes: [{ type: "disk", name: "iso9660" }] }],
  ["is read-only", { readonly: true }],
])("a disk that %s is refused even if the user names it", async (reason, traits) => {
  const found = machine(1, { disks: [disk("sda", traits), disk("nvme0n1")] });
  const installDisk = new Map([[found.address, "/dev/sda"]]);
  await expect(askQuestions([found], { stack: "unused", installDisk })).rejects.toThrow(reason);
});

test("a request that times out names the machine, and what to do", async () => {
  const timeOut = () => Promise.reject(new UserError("timed out"));
  const talos = {
    maintenanceApi: { get: timeOut },
    diskContents: timeOut,
    machineFacts: timeOut,
    architecture: timeOut,
  };
  await expect(inspectMachine(talos as never, "10.0.0.1")).rejects.toThrow(
    /Cannot read the \w+ of the machine at 10.0.0.1: .*timed out.*init again/s,
  );
});
