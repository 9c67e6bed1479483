import { describe, expect, test } from "vitest";
import { severitiesOf } from "../../../../lib/rollout/health/faults.ts";
import {
  judgeChange,
  type RolloutChange,
  replacedValuesOf,
} from "../../../../lib/rollout/health/halt.ts";
import type { ClusterHealth } from "../../../../lib/rollout/health/regressions.ts";
import { type Baseline, isReverted } from "../../../../lib/rollout/model/baseline.ts";
import type { Condition } from "../../../../lib/rollout/model/conditions.ts";
import { faultsWith, healthOf, type Input, nodeFault, outcomesOf } from "./conditions.ts";

/** A baseline that knows no node, fault or workload. */
const emptyBaseline: Baseline = {
  joined: [],
  faults: [],
  workloads: {},
  updatedAt: 0,
  changes: [],
  hasDisrupted: false,
  regressions: {},
};

const failingService = (hostname: string, service: string) =>
  nodeFault(hostname, "ServiceRunning", service);

/** Judges a change, by default of c1's config, while these faults are the regressions. */
function judge(
  faults: Condition[],
  change: Partial<RolloutChange> = {},
  baseline = emptyBaseline,
  cluster: Partial<ClusterHealth> = {},
) {
  const health = healthOf({ joined: ["c1", "c2", "w1"], faults, ...cluster });
  return judgeChange(baseline, health, faults, {
    kind: "config",
    hostnames: ["c1"],
    batch: { id: "", runId: "run" },
    disrupts: true,
    replaced: ["new"],
    set: ["old"],
    ...change,
  });
}

function outcomeOf(decision: ReturnType<typeof judge>) {
  if (decision.type === "repair") return `repairs ${decision.of}`;
  return decision.regressions.length > 0 ? "waits" : "passes";
}

const [waits, passes, repairs] = ["waits", "passes", "repairs broken"];
const regression = failingService("w1", "ext-ups");

describe("during a halt, a change of c1 beside a condition that is True, False, Unknown or absent", () => {
  const onlyIfFalse = [waits, repairs, waits, waits];
  const never = [waits, waits, waits, waits];

  test.each([
    ["its kubelet", failingService("c1", "kubelet"), onlyIfFalse],
    ["its Node", nodeFault("c1", "NodeReady"), onlyIfFalse],
    [
      "its API server, which only this computer may be unable to reach",
      nodeFault("c1", "ApiServerReady", "kube-apiserver"),
      never,
    ],
    ["its extension", failingService("c1", "ext-ups"), never],
    ["another node's kubelet", failingService("c2", "kubelet"), never],
  ])("%s", (_, condition, expected) => {
    const decide = (input: Input) => judge([regression, ...faultsWith(condition, input)]);
    expect(outcomesOf(decide).map(outcomeOf)).toEqual(expected);
  });
});

test.each<[string, Partial<ClusterHealth>, string]>([
  ["is unverified", { unverified: ["c1"] }, "repairs unverified"],
  ["is broken", { faults: [failingService("c1", "kubelet")] }, repairs],
  ["has lost its Node", { joined: ["c2", "w1"] }, repairs],
  ["has an unverified peer", { unverified: ["c2"] }, waits],
  ["has a peer that has lost its Node", { joined: ["c1", "w1"] }, waits],
])("during a halt, a node that %s never gets a Kubernetes upgrade", (_, cluster, ofOthers) => {
  const outcomes = (["kubernetes", "config", "upgrade", "reboot"] as const).map((kind) =>
    outcomeOf(judge([regression], { kind }, emptyBaseline, cluster)),
  );
  expect(outcomes).toEqual([waits, ofOthers, ofOthers, ofOthers]);
});

describe("going back", () => {
  const faults = [regression];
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

  test.each([
    ["True", [passes, waits, waits, passes]],
    ["False", [passes, passes, passes, passes]],
    ["Unknown", [passes, waits, passes, passes]],
  ] as const)(
    "beside a condition that was %s when the run began, and is True, False, Unknown or absent",
    (atStart, expected) => {
      const regressions = severitiesOf(faultsWith(regression, atStart));
      const atRunStart = [{ runId: "run", regressions }];
      const baseline = { ...afterChangeOf("config", "c1"), atRunStart };
      const decide = (input: Input) => judge(faultsWith(regression, input), {}, baseline);
      expect(outcomesOf(decide).map(outcomeOf)).toEqual(expected);
    },
  );

  test("tolerates nothing if the start of its run is not recorded", () => {
    const baseline = { ...afterChangeOf("config", "c1"), atRunStart: undefined };
    expect(judge(faults, {}, baseline)).toEqual(held);
  });

  test("needs to restore only one of the values that were replaced", () => {
    const changes = [{ hostname: "c1", kind: "config", replaced: ["a", "old"], set: [] } as const];
    const baseline = { ...afterChangeOf("config"), changes };
    expect(judge(faults, { set: ["b", "old"] }, baseline)).toEqual(passed);
  });

  test("is tolerated by the start of its own run, not by that of another", () => {
    const baseline = afterChangeOf("config", "c1");
    expect(judge(faults, {}, baseline)).toEqual(passed);
    expect(judge(faults, { batch: { id: "", runId: "early" } }, baseline)).toEqual(held);
  });

  test("needs a value that was replaced on the same node", () => {
    expect(judge(faults, {}, afterChangeOf("config", "c2"))).toEqual(held);
    expect(judge(faults, { set: ["third"] }, afterChangeOf("config", "c1"))).toEqual(held);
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
  const { replaced } = replacedValuesOf(before, edited);
  expect(replaced).not.toEqual([]);
  expect(replacedValuesOf(edited, reverted).set.toSorted()).toEqual(replaced.toSorted());
});

test("a revert is recognized after another setting has changed", () => {
  const { replaced } = replacedValuesOf(configOf("t", one), configOf("t", two));
  const later = (env: string) => configOf("t", `type: worker, ${env}`);
  expect(replacedValuesOf(later(two), later(one)).set).toEqual(replaced);
});

test("a third value is not what the edit replaced", () => {
  const { replaced } = replacedValuesOf(configOf("t", one), configOf("t", two));
  const { set } = replacedValuesOf(configOf("t", two), configOf("t", "env: { A: three }"));
  expect(set).not.toEqual(replaced);
});

test("a replaced value cannot be guessed without the cluster's token", () => {
  const replacedWith = (token: string) =>
    replacedValuesOf(configOf(token, one), configOf(token, two)).replaced;
  expect(replacedWith("t")).not.toEqual(replacedWith("u"));
});
