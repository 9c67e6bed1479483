/** Tests that only the sysctls which are known to be harmless go without the probes. */

import { expect, test } from "vitest";
import { leavesServicesAlone } from "../../../lib/machine-config/impact.ts";
import { changesBetween } from "../../../lib/machine-config/parse.ts";
import { expectFailed, smallCluster } from "../support/helpers.ts";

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
