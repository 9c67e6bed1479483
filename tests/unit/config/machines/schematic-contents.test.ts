import { expect, test } from "vitest";
import { compareSchematics } from "../../../../lib/config/machines/schematic-contents.ts";
import { formatSchematicChange } from "../../../../lib/rollout/format/change.ts";

const linesOf = (before: object, after: object) =>
  formatSchematicChange(compareSchematics(JSON.stringify(before), JSON.stringify(after)));
const withArguments = (...extraKernelArgs: string[]) => ({ customization: { extraKernelArgs } });
const withExtensions = (...officialExtensions: string[]) => ({
  customization: { systemExtensions: { officialExtensions } },
});

test("only the extensions that come and go are listed", () => {
  expect(linesOf(withExtensions("a/iscsi", "a/zfs"), withExtensions("a/zfs", "a/qemu"))).toEqual([
    "- extension a/iscsi",
    "+ extension a/qemu",
  ]);
});

test("a dropped overlay is listed, and other settings by their names", () => {
  const overlay = { image: "siderolabs/sbc-raspberrypi", name: "rpi_generic" };
  const customization = { embeddedMachineConfiguration: "hunter2" };
  expect(linesOf({ overlay }, { customization })).toEqual([
    "- overlay rpi_generic",
    "+ setting embeddedMachineConfiguration",
  ]);
});

test("a new order is said to be nothing else", () => {
  expect(linesOf(withArguments("a", "b"), withArguments("b", "a"))).toEqual([
    "the same extensions and kernel arguments, listed differently",
  ]);
});

test.each(["-selinux", "mitigations=off", "net.ifnames=0", "console=ttyS0,115200n8"])(
  "the kernel argument %s is shown",
  (argument) => {
    expect(linesOf({}, withArguments(argument))).toEqual([`+ kernel argument ${argument}`]);
  },
);

test.each([
  ["siderolink.api", "https://omni.example?jointoken=abc"],
  ["talos.config.inline", "KLUv/QBYrQEA"],
  ["talos.config.auth.client_secret", "hunter"],
  ["rd.iscsi.pw", "hunter"],
  ["quiet", "1 token=hunter"],
])("the value of the kernel argument %s is hidden, but its change is not", (name, value) => {
  expect(linesOf(withArguments(`${name}=${value}`), withArguments(`${name}=${value}s`))).toEqual([
    `- kernel argument ${name}=(redacted)`,
    `+ kernel argument ${name}=(redacted)`,
  ]);
});

test("a worker's schematic cannot write lines of its own, or fill the screen", () => {
  const forged = Array.from({ length: 500 }, (_, index) => `${index}\nRun: ${"x".repeat(500)}`);
  const lines = linesOf(withExtensions(...forged), {})
    .join("\n")
    .split("\n");
  expect(lines).toHaveLength(21);
  for (const line of lines) expect(line).toMatch(/^- .{1,90}$/);
});

test("the lines that change in an overlay's options are shown, unless they may be secret", () => {
  const pi = (configTxt: string) => ({ overlay: { name: "rpi_generic", options: { configTxt } } });
  expect(
    linesOf(pi("arm_64bit=1\ngpu_mem=32\n"), pi("arm_64bit=1\ngpu_mem=64\npsk=hunter2")),
  ).toEqual([
    "- overlay option configTxt: gpu_mem=32",
    "+ overlay option configTxt: gpu_mem=64",
    "+ overlay option configTxt: (redacted)",
  ]);
});
