import { expect, test } from "vitest";
import { type MemberAnswers, memberConditions } from "../../../../lib/rollout/observe/etcd.ts";
import { outcomeOf } from "./conditions.ts";

const member = { id: "a", hostname: "c1", address: "192.0.2.11", learner: false };
const status = { memberId: "a", leaderId: "a", errors: "" };
const inStage = (stage: string) => ({ machine: { stage, unmetConditions: [] } });
const healthy: MemberAnswers = { member, status, ...inStage("running") };

test.each<[Partial<MemberAnswers>, string]>([
  [{}, "True"],
  [inStage("booting"), "True"],
  [inStage("rebooting"), "False GoingDown"],
  [{ member: { ...member, learner: true } }, "False Learner"],
  [{ status: { ...status, memberId: "b" } }, "False OtherMember"],
  [{ status: { ...status, errors: "NOSPACE" } }, "False Alarm"],
  [{ status: { ...status, leaderId: undefined } }, "False NoLeader"],
  [{ status: { error: "no answer" } }, "Unknown RequestFailed"],
  [{ machine: undefined }, "Unknown RequestFailed"],
])("a member with %j is %s", (change, expected) => {
  expect(memberConditions([{ ...healthy, ...change }]).map(outcomeOf)).toEqual([expected]);
});

test.each([
  ["b", ["False OtherLeader", "False OtherLeader"]],
  [undefined, ["True", "False NoLeader"]],
])("if a second member's leader is %s, the two are %j", (leaderId, expected) => {
  const second = { ...healthy, status: { ...status, leaderId } };
  expect(memberConditions([healthy, second]).map(outcomeOf)).toEqual(expected);
});
