import { expect, test } from "vitest";
import { parseCluster } from "../../../../lib/config/cluster.ts";
import { readPatches } from "../../../../lib/config/machines/patches.ts";
import { defaultSettings, project } from "../../../support/project.ts";

const sysctl = (value: string) => `machine: { sysctls: { vm.swappiness: ${value} } }`;
const subnet = (value: string) => `cluster: { network: { podSubnets: [${value}] } }`;
const mtu = (value: number) =>
  `machine: { network: { interfaces: [{ interface: eth0, mtu: ${value} }] } }`;
const rule = (port: number) =>
  `{ apiVersion: v1alpha1, kind: NetworkRuleConfig, name: a, portSelector: { ports: [${port}] } }`;
const sysctlDocument =
  "{ apiVersion: v1alpha1, kind: SysctlConfig, params: { vm.swappiness: 10 } }";
const deletion = "machine: { sysctls: { $patch: delete } }";
const cluster = parseCluster({ ...defaultSettings, patches: ["shared", "own"] });
const read = (files: Record<string, string>) => () =>
  readPatches(project(files), cluster, new Map());

test.each([
  ["a later name", "global/z.yaml", sysctl("10"), sysctl("1")],
  ["a later folder", "worker/a.yaml", sysctl("10"), sysctl("1")],
  ["a deletion", "global/z.yaml", deletion, sysctl("1")],
  ["a document, which Talos prefers", "global/a.yaml", sysctlDocument, sysctl("1")],
  ["a list that Talos replaces", "global/z.yaml", subnet("10.1.0.0/16"), subnet("10.2.0.0/16")],
  ["such a list in a named document", "global/z.yaml", rule(80), rule(443)],
  ["a merged list item", "global/z.yaml", mtu(1500), mtu(9000)],
])("a shared patch must not beat the stack's own by %s", (_, file, shared, own) => {
  expect(read({ [`shared/${file}`]: shared, "own/global/m.yaml": own })).toThrow(
    new RegExp(`own/global/m.yaml.*shared/${file}`, "s"),
  );
});

test.each<[string, Record<string, string>]>([
  ["comes last", { "shared/global/a.yaml": sysctl("10"), "own/global/m.yaml": sysctl("1") }],
  [
    "has the legacy key",
    { "shared/global/z.yaml": sysctl("1"), "own/global/m.yaml": sysctlDocument },
  ],
  ["agrees", { "shared/global/z.yaml": sysctl('"1"'), "own/global/m.yaml": sysctl("1") }],
  [
    "is appended to",
    {
      "shared/global/z.yaml": "machine: { certSANs: [a] }",
      "own/global/m.yaml": "machine: { certSANs: [b] }",
    },
  ],
  [
    "is an import's clear.yaml",
    { "shared/global/z.yaml": sysctl("1"), "own/global/clear.yaml": `# [import] x\n${deletion}` },
  ],
  [
    "has an exception that both directories agree on, as after an import",
    {
      "own/global/m.yaml": sysctl("1"),
      "own/nodes/w1/m.yaml": sysctl("10"),
      "shared/nodes/w1/z.yaml": sysctl("10"),
    },
  ],
])("the stack's own patch is accepted if it %s", (_, files) => {
  expect(read(files)).not.toThrow();
});
