import { expect, test } from "vitest";
import { severitiesOf } from "../../../../lib/rollout/health/faults.ts";
import { judgeChange, replacedValuesOf } from "../../../../lib/rollout/health/halt.ts";
import { type Baseline, emptyBaseline } from "../../../../lib/rollout/model/baseline.ts";
import { condition, nodeSubject } from "../../../../lib/rollout/model/conditions.ts";

test("an upgrade of Kubernetes is no repair, even if its only node is broken", () => {
  const fault = { reason: "Waiting", message: "" };
  const faults = [condition(nodeSubject({ hostname: "c1" }, "kubelet"), "ServiceRunning", fault)];
  const workloads = { controllers: [], apiServices: [], nodes: [], pods: [] };
  const health = {
    readAt: 0,
    joined: ["c1", "c2"],
    broken: ["c1"],
    unverified: [],
    faults,
    workloads,
    refreshedAt: {},
    unknownStorage: [],
  };
  const change = {
    hostnames: ["c1"],
    batch: { id: "", runId: "" },
    disrupts: true,
    replaces: [],
    sets: [],
  } as const;
  const judge = (kind: "config" | "kubernetes") =>
    judgeChange(emptyBaseline, health, faults, { ...change, kind }).type;
  expect([judge("config"), judge("kubernetes")]).toEqual(["repair", "wait"]);
});

test("going back is excused by the start of its own run, not by that of another", () => {
  const fault = { reason: "Waiting", message: "" };
  const faults = [condition(nodeSubject({ hostname: "w1" }, "ext-ups"), "ServiceRunning", fault)];
  const baseline: Baseline = {
    ...emptyBaseline,
    changes: [{ hostname: "w1", kind: "config", operatorId: "", replaced: ["old"], set: ["new"] }],
    atRunStart: [
      { runId: "early", regressions: {} },
      { runId: "late", regressions: severitiesOf(faults) },
    ],
  };
  const workloads = { controllers: [], apiServices: [], nodes: [], pods: [] };
  const health = {
    readAt: 0,
    joined: ["w1"],
    broken: [],
    unverified: [],
    faults,
    workloads,
    refreshedAt: {},
    unknownStorage: [],
  };
  const judge = (runId: string) =>
    judgeChange(baseline, health, faults, {
      kind: "config",
      hostnames: ["w1"],
      batch: { id: "", runId },
      disrupts: true,
      replaces: ["new"],
      sets: ["old"],
    });
  expect(judge("early")).toEqual({ type: "wait", regressions: faults });
  expect(judge("late")).toEqual({ type: "wait", regressions: [] });
});

const configOf = (token: string, rest: string) => `machine: { token: ${token}, ${rest} }`;
const [one, two] = ["env: { A: one }", "env: { A: two }"];

test.each([
  ["a value", configOf("t", one), configOf("t", two), configOf("t", one)],
  [
    "a new setting",
    configOf("t", "type: worker"),
    configOf("t", one),
    configOf("t", "type: worker"),
  ],
  ["a rotated token", configOf("t", one), configOf("u", one), configOf("t", one)],
  [
    "a list whose keys are in another order",
    configOf("t", "files: [{ path: a, op: b }]"),
    configOf("t", "files: [{ path: c }]"),
    configOf("t", "files: [{ op: b, path: a }]"),
  ],
])("the revert of %s sets what the edit replaced", (_, before, edited, reverted) => {
  const { replaces } = replacedValuesOf(before, edited);
  expect(replaces).not.toEqual([]);
  expect(replacedValuesOf(edited, reverted).sets.toSorted()).toEqual(replaces.toSorted());
});

test("a third value is not what the edit replaced", () => {
  const { replaces } = replacedValuesOf(configOf("t", one), configOf("t", two));
  const { sets } = replacedValuesOf(configOf("t", two), configOf("t", "env: { A: three }"));
  expect(sets).not.toEqual(replaces);
});

test("a replaced value cannot be guessed without the cluster's token", () => {
  const replacedWith = (token: string) =>
    replacedValuesOf(configOf(token, one), configOf(token, two)).replaces;
  expect(replacedWith("t")).not.toEqual(replacedWith("u"));
});
