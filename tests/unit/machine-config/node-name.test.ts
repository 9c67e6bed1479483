import { expect, test } from "vitest";
import { nodeNameIn } from "../../../lib/machine-config/node-name.ts";

const withFlag = (value: string) =>
  `machine: { kubelet: { extraArgs: { hostname-override: ${value} } } }`;

test.each([
  ["no flag", "machine: {}", undefined],
  ["the hostname itself", withFlag("w1"), undefined],
  ["another name", withFlag("VM-1"), "vm-1"],
  ["a list of names", withFlag("[a, b]"), "b"],
  ["a document", "machine: {}\n---\nkind: KubeletConfig\nextraArgs: { hostname-override: a }", "a"],
])("the Node's name with %s", (_, config, name) => {
  expect(nodeNameIn(config, "w1")).toBe(name);
});
