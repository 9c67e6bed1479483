/** What each result of a probe means. */

import { expect, test } from "vitest";
import type { ProbeType } from "../../../lib/rollout/model/conditions.ts";
import {
  judge,
  type ProbeResult,
  toCondition,
  withStandingFailure,
} from "../../../lib/rollout/probes/result.ts";

type Kind = ProbeResult["kind"];
const resultOf = (kind: Kind, type: ProbeType = "NamesResolve", details = {}) =>
  ({ kind, type, hostname: "w1", message: "", ...details }) as ProbeResult;

function meaningOf(result: ProbeResult, ...rest: [Moment, Parameters<typeof judge>[2]?]) {
  return Object.keys(judge([result], ...rest)).join();
}
type Moment = Parameters<typeof judge>[1];

const afterChanges: Moment[] = ["afterNode", "afterRelease", "newNode"];
const problems: Kind[] = ["failed", "inconclusive", "refused", "unanswered", "overdue"];
const withoutRoom: Kind[] = ["no-room", "no-partner"];

// biome-ignore format: a table
test.each<[Kind, string, string, string]>([
  // result        elsewhere passed  passed nowhere  before its node
  ["passed",       "required",       "required",     "required"],
  ["failed",       "skipped",        "skipped",      "skipped"],
  ["inconclusive", "skipped",        "skipped",      "skipped"],
  ["refused",      "skipped",        "skipped",      "skipped"],
  ["unanswered",   "undecided",      "undecided",    "skipped"],
  ["overdue",      "undecided",      "required",     "required"],
  ["no-room",      "required",       "undecided",    "untested"],
  ["no-partner",   "required",       "undecided",    "untested"],
])("before a change, the result %s makes a probe %s, %s or %s", (kind, ...expected) => {
  expect([
    meaningOf(resultOf(kind), "beforeRollout", { passedAnywhere: ["NamesResolve"] }),
    meaningOf(resultOf(kind), "beforeRollout", { passedAnywhere: ["PodStarts"] }),
    meaningOf(resultOf(kind), "beforeNode"),
  ]).toEqual(expected);
});

test("a full node has to start a pod after its change", () => {
  expect(meaningOf(resultOf("no-room", "PodStarts"), "beforeNode")).toBe("required");
});

test.each<Moment>(["beforeRollout", "beforeNode"])(
  "at %s, the egress probe is required only if it has passed",
  (moment) => {
    expect(meaningOf(resultOf("passed", "EgressWorks"), moment)).toBe("required");
    for (const kind of [...problems, ...withoutRoom])
      expect(meaningOf(resultOf(kind, "EgressWorks"), moment)).toBe("ignored");
  },
);

test.each<Moment>(["afterNode", "afterRelease"])(
  "at %s, a probe that had room fails unless it has passed",
  (moment) => {
    expect(meaningOf(resultOf("passed"), moment, { isAccepted: () => true })).toBe("ok");
    for (const kind of problems)
      for (const type of ["PodStarts", "EgressWorks", "EndpointAnswers"] as const)
        expect(meaningOf(resultOf(kind, type), moment)).toBe("fails");
  },
);

test.each(afterChanges)("at %s, a probe without room fails only if it has failed", (moment) => {
  for (const result of withoutRoom.map((kind) => resultOf(kind))) {
    expect(meaningOf(result, moment, { required: [] })).toBe("untested");
    expect(meaningOf(withStandingFailure(result, [result.type]), moment)).toBe("fails");
  }
});

test.each([
  ["is required", { required: ["NamesResolve" as const] }, "fails"],
  ["is not required", { required: ["PodStarts" as const] }, "skipped"],
  ["is accepted by an override", { isAccepted: () => true }, "warns"],
])("a probe that has failed after a release, and %s: %j %s", (_, known, expected) => {
  expect(meaningOf(resultOf("failed"), "afterRelease", known)).toBe(expected);
});

test.each<[Kind, ProbeType, string, string]>([
  ["refused", "PodStarts", "", "warns"],
  ["unanswered", "PodStarts", "", "fails"],
  ["failed", "PodStarts", "StartFailed", "fails"],
  ["failed", "EndpointAnswers", "NoAnswer", "warns"],
  ["failed", "EndpointAnswers", "VirtualIpDown", "fails"],
])("on a new node, the result %s of %s %s %s", (kind, type, reason, expected) => {
  expect(meaningOf(resultOf(kind, type, { reason }), "newNode")).toBe(expected);
});

test.each<[Kind, ProbeType, string, string]>([
  ["passed", "PodStarts", "True", ""],
  ["failed", "NamesResolve", "False", "failed"],
  ["overdue", "PodStarts", "False", "overdue"],
  ["overdue", "NamesResolve", "Unknown", "overdue"],
  ["refused", "PodStarts", "Unknown", "refused"],
  ["unanswered", "PodStarts", "Unknown", "RequestFailed"],
])("the result %s of %s becomes a condition that is %s", (kind, type, status, reason) => {
  expect(toCondition(resultOf(kind, type))).toMatchObject({ type, status, reason });
});
