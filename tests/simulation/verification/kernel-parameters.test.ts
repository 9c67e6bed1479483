/** Tests which edits of kernel parameters go without the probes, or without a pause. */

import { expect, test } from "vitest";
import { leavesServicesAlone } from "../../../lib/machine-config/impact.ts";
import { onlySetsKernelParameters } from "../../../lib/machine-config/os-settings.ts";
import { changesBetween } from "../../../lib/machine-config/parse.ts";
import { settleSeconds } from "../../../lib/rollout/actions/send-config.ts";
import { converge, expectFailed, smallCluster } from "../support/helpers.ts";

test("a sysctl outside net that cuts new pods off is rolled back", async () => {
  const sim = await smallCluster();
  sim.cluster.probePods.isCutOff = ({ active }) => !!active?.text.includes("max_net_namespaces");
  sim.stack.patch({ machine: { sysctls: { "user.max_net_namespaces": "0" } } }, "w1");
  expectFailed(await sim.up(), ["rolled-back", { nodes: ["w1"] }]);
});

const config = (machine: string) => `version: v1alpha1\nmachine: { type: worker, ${machine} }\n`;
const document = (params: string) =>
  `${config("")}---\napiVersion: v1alpha1\nkind: SysctlConfig\nparams: { ${params} }\n`;

test.for([
  ["a harmless sysctl", true, config("sysctls: { vm.swappiness: '1' }")],
  ["another sysctl", false, config("sysctls: { fs.file-max: '1' }")],
  ["a value in sysfs", false, config("sysfs: { kernel.mm.ksm.run: '1' }")],
  ["a document of harmless sysctls", true, document("vm.swappiness: '1'")],
  ["a document with another sysctl too", false, document("vm.swappiness: '1', fs.file-max: '1'")],
] as const)("adding or removing %s goes without the probes: %s", ([, isHarmless, edited]) => {
  expect(leavesServicesAlone(changesBetween(config(""), edited))).toBe(isHarmless);
  expect(leavesServicesAlone(changesBetween(edited, config("")))).toBe(isHarmless);
});

test("a new value is verified without a pause", async () => {
  const sim = await smallCluster();
  const { scheduler } = sim.cluster;
  let [sentAt, readAt] = [0, Infinity];
  sim.after(
    (call, mutates) => mutates && call.startsWith("applyConfig w1"),
    () => {
      sentAt = scheduler.now;
      sim.after("osSettings w1", () => (readAt = scheduler.now));
    },
  );
  sim.stack.patch("sysctl", "w1");
  await converge(sim);
  expect(readAt - sentAt).toBeLessThan(settleSeconds);
});

test.for([
  ["a new value", true, config("sysctls: { vm.swappiness: '2' }")],
  ["a further parameter", true, config("sysctls: { vm.swappiness: '1', fs.file-max: '1' }")],
  ["a removal", false, config("")],
  ["a replacement", false, config("sysctls: { fs.file-max: '1' }")],
  ["a value and a label", false, config("sysctls: { vm.swappiness: '2' }, nodeLabels: { a: b }")],
] as const)("Talos's status shows the whole effect of %s: %s", ([, isShown, edited]) => {
  const before = config("sysctls: { vm.swappiness: '1' }");
  expect(onlySetsKernelParameters(before, edited)).toBe(isShown);
});
