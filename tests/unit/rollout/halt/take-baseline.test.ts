/** What a baseline records, and what leaves it during a rollout. */
import { describe, expect, test } from "vitest";
import {
  type ClusterHealth,
  findRegressions,
  findWorsened,
} from "../../../../lib/rollout/halt/regressions.ts";
import {
  baselineFor,
  currentProbesIn,
  isBaselineDue,
  refreshBaseline,
} from "../../../../lib/rollout/halt/take-baseline.ts";
import type { Baseline } from "../../../../lib/rollout/model/baseline.ts";
import { asKnownFault, type Condition } from "../../../../lib/rollout/model/conditions.ts";
import {
  type App,
  ago,
  baselineOf,
  down,
  exited,
  onW2,
  type PodState,
  readingOf,
  recovered,
  unscheduled,
  up,
  updated,
  upgradeOfW1,
} from "../health/apps.ts";
import { faultOf, faultsWith, healthOf, nodeFault, now, outcomesOf } from "../health/conditions.ts";

const ups = nodeFault("w1", "ServiceRunning", "ext-ups");
const kubelet = nodeFault("w1", "ServiceRunning", "kubelet");

describe("a stored baseline", () => {
  const untouched = baselineFor(undefined, healthOf());

  test.each<[string, string, Baseline, string[]]>([
    ["has changed a node", "kept", { ...untouched, changes: [upgradeOfW1] }, []],
    ["has rolled its only change back", "kept", { ...untouched, hasDisrupted: true }, []],
    ["has changed nothing, beside an unverified node", "kept", untouched, ["w2"]],
    ["has changed nothing", "replaced", untouched, []],
  ])("that %s is %s a month later", (_, expected, stored, unverified) => {
    const health = healthOf({ readAt: now + 30 * 86_400, faults: [ups], unverified });
    expect(baselineFor(stored, health).faults.length > 0 ? "replaced" : "kept").toBe(expected);
  });
});

test.each([
  [599, false, true],
  [600, false, false],
  [600, true, true],
])(
  "the probes' results from %i s ago (the rollout has begun: %s) are current: %s",
  (age, hasDisrupted, expected) => {
    const known = {
      probes: { w1: ["PodStarts"] },
      failedProbes: { w1: { NamesResolve: "" } },
    } as const;
    const stored = { ...baselineFor(undefined, healthOf()), ...known, hasDisrupted };
    expect(currentProbesIn(stored, now + age)).toEqual(expected ? known : undefined);
  },
);

test("a baseline is due if none is stored, even beside an unverified node", () => {
  expect(isBaselineDue(undefined, healthOf({ unverified: ["w1"] }))).toBe(true);
});

test("a new baseline has the faults and restarting services, except an unverified node's", () => {
  const [ofW2, restarting] = [nodeFault("w2", "NodeReady"), nodeFault("w2", "Stable", "ext-ups")];
  const health = healthOf({ faults: [kubelet, ofW2], unverified: ["w1"] });
  expect(baselineFor(undefined, health, [ups, restarting]).faults).toEqual(
    [ofW2, restarting].map(asKnownFault),
  );
});

describe("whether an old fault stays tolerated while a condition is True, False, Unknown or absent", () => {
  const volume = faultOf({ kind: "storage", name: "Longhorn", part: "a/b" }, "VolumeReplicated");
  const ceph = faultOf({ kind: "storage", name: "Ceph", part: "a/b/PG" }, "CephCheckPassed");
  const storage = faultOf({ kind: "storage", name: "storage" }, "Reachable");
  const etcd = faultOf({ kind: "control plane", name: "etcd" }, "Reachable");
  const leader = faultOf({ kind: "control plane", name: "kube-scheduler" }, "LeaderElected");
  const stays = (old: Condition, health: Partial<ClusterHealth>) =>
    refreshBaseline(baselineFor(undefined, healthOf({ faults: [old] })), healthOf(health)).faults
      .length > 0;
  const untilMet = [false, true, true, false];
  const [always, never] = [Array(4).fill(true), Array(4).fill(false)];

  test.each([
    ["a kubelet, by itself", kubelet, kubelet, untilMet],
    ["a kubelet, by its health check", kubelet, { ...kubelet, type: "ServiceHealthy" }, untilMet],
    ["a kubelet, by its node's answer", kubelet, nodeFault("w1", "Reachable"), untilMet],
    ["a kubelet, by another node's answer", kubelet, nodeFault("w2", "Reachable"), never],
    ["a kubelet, by another service", kubelet, nodeFault("w1", "ServiceRunning", "cri"), never],
    [
      "a Node, by its boot stage",
      nodeFault("w1", "NodeReady"),
      nodeFault("w1", "MachineRunning"),
      never,
    ],
    ["an extension, which may be between two crashes", ups, ups, always],
    ["a leader", leader, leader, always],
    ["etcd's answer, by itself", etcd, etcd, untilMet],
    ["storage's answer, by itself", storage, storage, untilMet],
    ["a volume, by itself", volume, volume, untilMet],
    ["a volume, by storage's answer", volume, storage, untilMet],
    ["a volume, by etcd's answer", volume, etcd, never],
    ["a volume, by other storage", volume, ceph, never],
  ] as const)("%s", (_, old, condition, expected) => {
    expect(outcomesOf((input) => stays(old, { faults: faultsWith(condition, input) }))).toEqual(
      expected,
    );
  });

  test("storage has not healed while its state is unknown", () => {
    const staysBeside = (unknown: string) =>
      [volume, ceph].map((old) => stays(old, { unknownStorage: ["other", unknown] }));
    expect(staysBeside("a/b")).toEqual([true, true]);
    expect(staysBeside("a/bc")).toEqual([false, false]);
  });
});

describe("a workload's entry", () => {
  const starting = (seconds: number) => ({ ...down, since: ago(seconds) });

  test.each<[string, App, string[], string[]]>([
    ["works", { pods: [up, onW2] }, ["w1", "w2"], []],
    ["has a surplus pod", { desired: 1, pods: [up, onW2, down] }, ["w1"], []],
    ["lacks a pod", { desired: 1, pods: [] }, [], ["pending"]],
    ["is terminating", { pods: [{ isTerminating: true }] }, [], ["pending"]],
    ["is starting", { pods: [starting(600)] }, [], ["pending"]],
    ["makes no progress", { pods: [starting(601)] }, [], ["failed"]],
    ["has failed", { pods: [onW2, down] }, ["w2"], ["failed"]],
    ["has crashed", { pods: [recovered, exited("Error", 2, 20)] }, [], ["recovered", "restarted"]],
  ])("of a workload that %s", (_, app, working, states) => {
    expect(Object.values(baselineOf(app).workloads)).toMatchObject([
      { working, lacking: states.map((state) => ({ state })) },
    ]);
  });

  test("does not name an unscheduled pod", () => {
    const [entry] = Object.values(baselineOf({ pods: [unscheduled] }).workloads);
    expect(entry?.lacking).toEqual([{ id: "", state: "failed" }]);
  });

  /** Whether the last pods are a regression, after a comparison has seen the second. */
  function regresses(before: PodState[], seen: PodState[], after: PodState[]) {
    const baseline = refreshBaseline(baselineOf({ pods: before }), readingOf({ pods: seen }));
    return findRegressions(baseline, readingOf({ pods: after })).length > 0;
  }

  test("of a starting pod is updated only once Ready is True", () => {
    expect(outcomesOf((ready) => regresses([starting(5)], [{ ready }], [down]))).toEqual([
      true,
      false,
      false,
      false,
    ]);
  });

  test("of a working pod is kept, whatever Ready is", () => {
    expect(outcomesOf((ready) => regresses([up], [{ ready }], [down]))).toEqual(
      Array(4).fill(true),
    );
  });

  test.each<[string, boolean, PodState[], PodState[], PodState[]]>([
    ["recovers from a crash during the rollout", true, [up], [recovered], [down]],
    ["had failed, and may be between two failures", false, [down], [up], [down]],
    [
      "has started beside one that still fails",
      true,
      [down, starting(5)],
      [down, up],
      [down, down],
    ],
    ["has failed in the place of another", true, [up, down], [down, up], [down, up]],
    ["was scaled to zero and back", true, [up], [], [down]],
  ])("a pod that %s is known to work: %s", (_, expected, before, seen, after) => {
    expect(regresses(before, seen, after)).toBe(expected);
  });

  test.each<[string, App[], PodState[]]>([
    ["a failed pod starts again", [{ pods: [down] }], [starting(5)]],
    [
      "one of its pods is still starting",
      [{ pods: [starting(5), starting(5)] }],
      [up, starting(5)],
    ],
    ["a new workload is on probation", [], [{ since: ago(5) }]],
  ])("is not updated while %s", (_, before, pods) => {
    const baseline = baselineOf(...before);
    expect(refreshBaseline(baseline, readingOf({ pods }))).toEqual(baseline);
  });

  test("still shows that a flaky pod was Ready after it has failed on a changed node", () => {
    const failed = readingOf({ pods: [down] });
    const baseline = refreshBaseline(baselineOf({ pods: [recovered] }), failed);
    expect(findWorsened(baseline, failed)).toHaveLength(1);
  });

  test.each<[string, boolean, PodState[]]>([
    ["has been Ready for a minute", false, [{ since: ago(60) }]],
    ["has not replaced the old pod yet", false, [{ since: ago(9000) }, { ...down, since: ago(5) }]],
    ["is on a paused node, and so has no age", true, [{ on: "w9" }]],
    ["has one pod that is still young", false, [{ since: ago(9000) }, { since: ago(5) }]],
    ["has been Ready for five minutes", true, [{ since: ago(300) }]],
  ])("an update that %s is known to work: %s", (_, expected, pods) => {
    const seen = readingOf(updated({ desired: 1, pods }));
    const baseline = refreshBaseline(baselineOf({ pods: [up] }), seen);
    const regressions = findRegressions(baseline, readingOf(updated({ pods: [down] })));
    expect(regressions.length > 0).toBe(expected);
  });
});
