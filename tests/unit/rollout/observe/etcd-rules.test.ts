import { expect, test } from "vitest";
import {
  type EtcdRule,
  etcdSatisfies,
  etcdServiceIn,
} from "../../../../lib/rollout/observe/etcd-rules.ts";

const rules: EtcdRule[] = [
  "empty means no data",
  "empty means nothing to save",
  "has ended",
  "is out of the quorum",
  "is running",
];
const rulesMetBy = (name: string, state: string) =>
  rules.filter((rule) => etcdSatisfies(etcdServiceIn([{ name, state, healthy: false }]), rule));

test.each<[string, EtcdRule[]]>([
  ["Waiting", []],
  ["Preparing", ["empty means no data", "empty means nothing to save"]],
  ["Starting", []],
  ["Running", ["is running"]],
  ["Stopping", []],
  ["Failed", ["empty means nothing to save", "has ended", "is out of the quorum"]],
  ["Finished", ["empty means nothing to save", "has ended", "is out of the quorum"]],
  ["Skipped", ["is out of the quorum"]],
])("an etcd that is %s satisfies %j", (state, expected) => {
  expect(rulesMetBy("etcd", state)).toEqual(expected);
});

test("a node without an etcd service satisfies no rule", () => {
  expect(rulesMetBy("kubelet", "Running")).toEqual([]);
});
