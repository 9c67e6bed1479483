import { expect, test } from "vitest";
import type { EtcdMembership } from "../../../../lib/clients/talos/api.ts";
import {
  type EtcdRule,
  etcdSatisfies,
  etcdStateOf,
} from "../../../../lib/rollout/observe/etcd-rules.ts";

const rules: EtcdRule[] = [
  "empty means no data",
  "empty means nothing to save",
  "has ended",
  "is out of the quorum",
  "is running",
];
function rulesMetBy(service: string, membership?: EtcdMembership) {
  const state = etcdStateOf({ name: "etcd", state: service, healthy: false }, membership);
  return rules.filter((rule) => etcdSatisfies({ state }, rule));
}

const empty: EtcdRule[] = ["empty means no data", "empty means nothing to save"];
const mounted: EtcdRule[] = ["empty means nothing to save"];
const retried: EtcdRule[] = ["empty means nothing to save", "is out of the quorum"];
const ended: EtcdRule[] = ["empty means nothing to save", "has ended", "is out of the quorum"];

test.each<[string, EtcdRule[]]>([
  ["not started", []],
  ["Waiting", []],
  ["Preparing", empty],
  ["Starting", []],
  ["Running", ["is running"]],
  ["Stopping", []],
  ["Failed", ended],
  ["Finished", ended],
  ["Skipped", ["is out of the quorum"]],
])("without a reported membership, an etcd that is %s satisfies %j", (state, expected) => {
  expect(rulesMetBy(state)).toEqual(expected);
});

test.each<[EtcdMembership, string, EtcdRule[]]>([
  [{ phase: "preparing" }, "not started", []],
  [{ phase: "preparing" }, "Finished", []],
  [{ phase: "joining" }, "not started", empty],
  // Talos has stopped and wiped an interrupted learner, which joins again.
  [{ phase: "joining" }, "Finished", empty],
  [{ phase: "joining", memberID: "1" }, "Finished", mounted],
  [{ phase: "learner", memberID: "1" }, "Preparing", mounted],
  // After its bootstrap, a node's directory stays empty while it pulls etcd's image.
  [{ phase: "member" }, "not started", mounted],
  [{ phase: "member" }, "Preparing", mounted],
  [{ phase: "member" }, "Waiting", mounted],
  [{ phase: "member" }, "Running", ["is running"]],
  // Talos starts a failed etcd again every minute, but not one that it has stopped.
  [{ phase: "learner", memberID: "1" }, "Failed", retried],
  [{ phase: "member" }, "Failed", retried],
  [{ phase: "leaving" }, "Failed", retried],
  [{ phase: "member" }, "Finished", ended],
  [{ phase: "left" }, "Failed", ended],
  [{ phase: "leaving" }, "Stopping", mounted],
  [{ phase: "left" }, "Finished", ended],
  [{ phase: "of a later Talos" }, "Preparing", []],
])("with the membership %j, an etcd that is %s satisfies %j", (membership, state, expected) => {
  expect(rulesMetBy(state, membership)).toEqual(expected);
});

test.each([undefined, { phase: "member" }])(
  "an etcd that waits for the time is out of the quorum, with the membership %j",
  (membership) => {
    const lastEvent = 'Waiting for service "cri" to be "up", time sync, network';
    const service = { name: "etcd", state: "Waiting", healthy: false, lastEvent };
    const state = etcdStateOf(service, membership);
    expect(rules.filter((rule) => etcdSatisfies({ state }, rule))).toEqual([
      "is out of the quorum",
    ]);
  },
);
