import { expect, test, vi } from "vitest";
import type { Machine } from "../../acceptance/machines.ts";
import type { Options } from "../../acceptance/options.ts";
import { newProgress, type Progress } from "../../acceptance/progress.ts";
import { defineSteps } from "../../acceptance/steps.ts";
import { runTool } from "../../support/programs.ts";

// The real module would take over this process's signals.
vi.mock("../../acceptance/programs.ts", () => ({}));
vi.mock("../../support/programs.ts", () => ({ runTool: vi.fn() }));

const machines: Machine[] = [
  { hostname: "c1", role: "controlplane", address: "192.0.2.1", installDisk: "/dev/vda" },
  { hostname: "w1", role: "worker", address: "192.0.2.2", installDisk: "/dev/vda" },
];
const usable = { device: "/dev/vdb", selector: "true" };
const stepsFor = (dataDisks: Progress["dataDisks"], options: Options = {}) =>
  defineSteps(newProgress(machines, dataDisks), options);

test.each<[string, Progress["dataDisks"], string | undefined]>([
  ["runs if every machine has a data disk", { c1: usable, w1: usable }, undefined],
  ["is skipped if no disk is named", {}, "needs --data-disk <device>"],
  ["is skipped if one machine has none", { c1: usable, w1: { skipReason: "full" } }, "full"],
])("the step after the bring-up adds the volume, and %s", (_, dataDisks, skipReason) => {
  expect(stepsFor(dataDisks)[1]).toMatchObject({ name: "volume", skipReason });
});

test("the last step also reboots a machine that is undeclared, but was not removed", () => {
  expect(stepsFor({}, { skip: ["remove-node"] }).at(-1)).toMatchObject({
    name: "reboot-all",
    expectedNodes: machines,
  });
});

test("with --power, all machines are off before the first is switched on", async () => {
  const step = stepsFor({}, { power: "./power.sh" }).at(-1);
  await step?.rebootAll?.(["192.0.2.1", "192.0.2.2"], undefined as never);
  expect(
    vi.mocked(runTool).mock.calls.map(([script, args]) => [script, ...args].join(" ")),
  ).toEqual([
    "./power.sh off 192.0.2.1",
    "./power.sh off 192.0.2.2",
    "./power.sh on 192.0.2.1",
    "./power.sh on 192.0.2.2",
  ]);
});

test("the restore follows the upgrade of Talos, and precedes the power cut", () => {
  const names = stepsFor({}).map(({ name }) => name);
  expect(names.join(" ")).toMatch(/ upgrade .* restore .* reboot-all$/);
});

test.each([
  ["v1.14.9", [true, false]],
  ["v1.15.0", [false, false]],
])("on Talos %s, an edit of etcd's flags reboots c1 and w1: %j", (version, expected) => {
  const step = stepsFor({}).find(({ name }) => name === "etcd-flag");
  expect(machines.map((machine) => step?.reboots?.(machine, version))).toEqual(expected);
});
