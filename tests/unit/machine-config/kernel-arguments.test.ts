import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import {
  grubIgnoresSchematic,
  missingFrom,
  schematicArgumentsOf,
} from "../../../lib/machine-config/kernel-arguments.ts";

const defaults = "BOOT_IMAGE=/A/vmlinuz talos.platform=metal slab_nomerge pti=on consoleblank=0";
const wantedBy = (extraKernelArgs: string[]) =>
  schematicArgumentsOf(JSON.stringify({ customization: { extraKernelArgs } }));

test.each([
  ["two arguments in one entry", ["quiet iommu=pt"], "iommu=pt quiet"],
  ["an empty value", ["nosmt="], "nosmt"],
  ["a value that ends in =", ["data=YQ=="], "data=YQ=="],
  ["two consoles", ["console=tty1", "console=ttyS1,115200"], "console=tty1 console=ttyS1,115200"],
  ["a replaced default", ["-selinux", "selinux=0"], "selinux=0"],
  ["a removed argument", ["a=1", "-a", "a=2", "quiet"], "quiet"],
  ["quotes, which GRUB escapes", ['acpi_osi="Windows 2020"'], 'acpi_osi=\\"Windows 2020\\"'],
])("%s is missing only if the kernel did not get it", (_, entries, booted) => {
  expect(missingFrom(`${defaults} ${booted}\n`, wantedBy(entries))).toEqual([]);
  expect(missingFrom(defaults, wantedBy(entries))).not.toEqual([]);
});

test.each([
  [["-console"], "console=tty0", ["-console"]],
  [["-console"], "consoleblank=0", []],
  [["-console=tty0"], "console=tty0 console=ttyS0", ["-console=tty0"]],
  [["-console=tty0"], "console=ttyS0", []],
  [["-console=tty0", "-console"], "console=ttyS0", []],
  [["-selinux", "selinux=0"], "selinux=1 selinux=0", ["-selinux"]],
  [["-selinux", "selinux=0"], "selinux=0", []],
])("of %j, the command line %j has ignored %j", (entries, booted, ignored) => {
  expect(missingFrom(booted, wantedBy(entries))).toEqual(ignored);
});

test("a longer name or another value does not count", () => {
  expect(missingFrom("amd_iommu=on iommu=once", wantedBy(["iommu=on"]))).toEqual(["iommu=on"]);
});

test("the repository's own schematic raises no false alarm", () => {
  const wanted = schematicArgumentsOf(readFileSync("schematic.yaml", "utf8"));
  const booted = `${defaults} selinux=1 amd_iommu=on iommu=pt mitigations=off security=none`;
  expect(wanted).toHaveLength(4);
  expect(missingFrom(booted, wanted)).toEqual([]);
});

test.each(["", "[", "customization: 1", "customization: { extraKernelArgs: &a [*a] }"])(
  "a node that reports the schematic %j has no arguments",
  (text) => expect(schematicArgumentsOf(text)).toEqual([]),
);

test.each([
  ["machine: { install: { disk: /dev/sda } }", true],
  ["machine: { install: { grubUseUKICmdline: false } }", true],
  ["machine: { install: { grubUseUKICmdline: true } }", false],
  ["machine: {}\n---\napiVersion: v1alpha1\nkind: UnattendedInstallConfig", false],
])("with the config %j, GRUB ignores the schematic: %s", (config, expected) => {
  expect(grubIgnoresSchematic(config)).toBe(expected);
});
