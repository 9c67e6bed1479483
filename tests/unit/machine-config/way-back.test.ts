import { expect, test } from "vitest";
import { wayBackOf } from "../../../lib/machine-config/way-back.ts";

test.each([
  ["Talos", "v1.14.2", "v1.14.1", "open"],
  ["Talos", "v1.14.2", "v1.13.9", "open"],
  ["Talos", "v1.14.2", "v1.12.9", "too far"],
  ["Kubernetes", "v1.36.2", "v1.36.1", "open"],
  ["Kubernetes", "v1.36.2", "v1.35.9", "too far"],
] as const)("the way back from %s %s to %s is %s", (product, running, declared, expected) => {
  expect(wayBackOf({ product, running, declared })).toBe(expected);
});

const plain = "cluster: {}";
const pinned = (tag: string) => `cluster: { etcd: { image: example/etcd:${tag} } }`;
const [older, newer] = [pinned("v3.6.1"), pinned("v3.7.1")];

// biome-ignore format: a table
test.each([
  // to configs             format     read by      way back
  [13, [plain],             "3.6.0",   [],          "open"],
  [12, [plain],             "3.6.0",   [],          "open"],
  [13, [plain],             "3.7.0",   [],          "etcd converted"],
  [13, [plain],             "3.7.0",   ["v1.13.0"], "etcd converted"],
  [13, [plain],             undefined, [],          "format unknown"],
  [13, [newer, newer],      "3.7.0",   [],          "open"],
  [13, [pinned("3.10.1")],  "3.7.0",   [],          "open"],
  [13, [newer, older],      "3.7.0",   [],          "etcd converted"],
  [13, [newer, plain],      "3.7.0",   [],          "etcd converted"],
  [13, [newer],             undefined, [],          "format unknown"],
  [98, [plain],             "3.7.0",   [],          "etcd unknown"],
  [98, [plain],             "3.7.0",   ["v1.99.0"], "etcd unknown"],
  [98, [plain],             "3.7.0",   ["v1.98.4"], "open"],
  [98, [plain, older],      "3.7.0",   ["v1.98.4"], "etcd converted"],
  [98, [pinned("custom")],  "3.7.0",   ["v1.98.4"], "etcd unknown"],
])("a member's way to Talos 1.%i with %j, and the format %s read by %j: %s", (...row) => {
  const [minor, configs, storageVersion, readBy, expected] = row;
  const versions = { running: `v1.${minor + 1}.0`, declared: `v1.${minor}.0` };
  const member = { configs, storageVersion, readBy };
  expect(wayBackOf({ product: "Talos", ...versions }, member)).toBe(expected);
});
