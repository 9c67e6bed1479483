import { expect, test } from "vitest";
import { canReadEtcdData } from "../../../lib/machine-config/etcd-version.ts";

const plain = "cluster: {}";
const pinned = "cluster: { etcd: { image: example/etcd:v3.7.1 } }";

test.each([
  ["v1.13.9", [plain], "3.6.0", true],
  ["v1.12.0", [plain], "3.6.0", true],
  ["v1.13.9", [plain], "3.7.0", false],
  ["v1.13.9", [plain], undefined, false],
  ["v1.99.0", [plain], "3.7.0", false],
  ["v1.13.9", [pinned, pinned], "3.7.0", true],
  ["v1.13.9", [pinned, pinned.replace("3.7", "3.6")], "3.7.0", false],
  ["v1.13.9", [pinned, plain], "3.7.0", false],
  ["v1.13.9", [pinned], undefined, false],
])("Talos %s with %j reads the format %s: %s", (talos, configs, format, expected) => {
  expect(canReadEtcdData(talos, configs, format)).toBe(expected);
});
