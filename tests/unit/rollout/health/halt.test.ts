import { describe, expect, test } from "vitest";
import { severitiesOf } from "../../../../lib/rollout/health/faults.ts";
import {
  judgeChange,
  type RolloutChange,
  replacedValuesOf,
} from "../../../../lib/rollout/health/halt.ts";
import {
  type Baseline,
  emptyBaseline,
  isReverted,
} from "../../../../lib/rollout/model/baseline.ts";
import {
  type Condition,
  condition,
  nodeSubject,
  requestFailed,
} from "../../../../lib/rollout/model/conditions.ts";

const fault = { reason: "Waiting", message: "" };
const failingService = (hostname: string, service: string) =>
  condition(nodeSubject({ hostname }, service), "ServiceRunning", fault);

/** Judges a change, by default of c1's config, while these faults are the regressions. */
function judge(faults: Condition[], change: Partial<RolloutChange> = {}, baseline = emptyBaseline) {
  const health = {
    readAt: 0,
    joined: ["c1", "c2", "w1"],
    unverified: [],
    faults,
    workloads: { controllers: [], apiServices: [], nodes: [], pods: [] },
    refreshedAt: {},
    unknownStorage: [],
  };
  return judgeChange(baseline, health, faults, {
    kind: "config",
    hostnames: ["c1"],
    batch: { id: "", runId: "run" },
    disrupts: true,
    replaces: ["new"],
    sets: ["old"],
    ...change,
  });
}

test("an upgrade of Kubernetes is no repair, even if its only node is broken", () => {
  const faults = [failingService("c1", "kubelet")];
  expect(judge(faults).type).toBe("repair");
  expect(judge(faults, { kind: "kubernetes" }).type).toBe("wait");
});

test.each([
  [
    "does not answer",
    condition(nodeSubject({ hostname: "c1" }), "Reachable", requestFailed("timed out")),
  ],
  [
    "has an API server that only this computer cannot reach",
    condition(nodeSubject({ hostname: "c1" }, "kube-apiserver"), "ApiServerReady", fault),
  ],
  ["has a failing extension", failingService("c1", "ext-ups")],
  ["has a broken peer", failingService("c2", "kubelet")],
])("the change of a node that merely %s is no repair", (_, regression) => {
  expect(judge([regression])).toEqual({ type: "wait", regressions: [regression] });
});

describe("going back", () => {
  const faults = [failingService("w1", "ext-ups")];
  const [held, passed] = [faults, []].map((regressions) => ({ type: "wait", regressions }));
  const afterChangeOf = (kind: "config" | "kubernetes", ...hostnames: string[]): Baseline => ({
    ...emptyBaseline,
    changes: hostnames.map((hostname) => ({
      hostname,
      kind,
      replaced: ["old"],
      set: ["new"],
    })),
    atRunStart: [
      { runId: "early", regressions: {} },
      { runId: "run", regressions: severitiesOf(faults) },
    ],
  });

  test("is tolerated by the start of its own run, not by that of another", () => {
    const baseline = afterChangeOf("config", "c1");
    expect(judge(faults, {}, baseline)).toEqual(passed);
    expect(judge(faults, { batch: { id: "", runId: "early" } }, baseline)).toEqual(held);
  });

  test("needs a value that was replaced on the same node", () => {
    expect(judge(faults, {}, afterChangeOf("config", "c2"))).toEqual(held);
    expect(judge(faults, { sets: ["third"] }, afterChangeOf("config", "c1"))).toEqual(held);
  });

  test("to a Kubernetes version needs every node to go back", () => {
    const change = { kind: "kubernetes", hostnames: ["c1", "c2"] } as const;
    expect(judge(faults, change, afterChangeOf("kubernetes", "c1"))).toEqual(held);
    expect(judge(faults, change, afterChangeOf("kubernetes", "c1", "c2"))).toEqual(passed);
  });
});

test("a rollout is reverted only once every node has gone back", () => {
  const edit = (hostname: string, from: string, to: string) =>
    ({ hostname, kind: "config", replaced: [from], set: [to] }) as const;
  const changes = [edit("c1", "old", "new"), edit("c2", "old", "new"), edit("c2", "new", "old")];
  expect(isReverted({ ...emptyBaseline, changes })).toBe(false);
  changes.push(edit("c1", "new", "old"));
  expect(isReverted({ ...emptyBaseline, changes })).toBe(true);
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
