import { expect, test } from "vitest";
import {
  certificateCondition,
  leaderCondition,
  tokensCondition,
} from "../../../../lib/rollout/observe/control-plane.ts";
import { node, outcomeOf } from "./conditions.ts";

const now = 1_000_000;
const ago = (seconds: number) => new Date((now - seconds) * 1000).toISOString();
const renewed = (seconds: number) => ({ spec: { renewTime: ago(seconds) } });

test.each([
  ["is recent", renewed(119), renewed(0), "True"],
  ["has expired", renewed(120), renewed(0), "False NoLeader"],
  ["is as old as those of all kubelets", renewed(600), renewed(595), "True"],
  ["was never renewed", { spec: {} }, renewed(0), "False NoLeader"],
  ["does not exist", undefined, renewed(0), "False NoLeader"],
])("a leader whose Lease %s", (_, lease, heartbeat, expected) => {
  expect(outcomeOf(leaderCondition("kube-scheduler", lease, [heartbeat], now))).toBe(expected);
});

test.each([
  ["192.0.2.1", "True"],
  ["192.0.2.2", "False ServiceAddressMissing"],
  [undefined, "True"],
])("a certificate for 192.0.2.1, with the Service at %s, is %s", (address, expected) => {
  expect(outcomeOf(certificateCondition(node, address, ["192.0.2.1"]))).toBe(expected);
});

test.each([
  [{ authenticated: true }, "True"],
  [{}, "False Refused"],
])("the token review %j is %s", (review, expected) => {
  expect(outcomeOf(tokensCondition(node, review))).toBe(expected);
});
