/** How faults are compared with earlier faults, and with the allow list. */
import { expect, test } from "vitest";
import {
  allowFaults,
  mayAwaitConfig,
  nameOfFault,
  severitiesOf,
  withoutAllowed,
  worseThan,
} from "../../../../lib/rollout/health/faults.ts";
import type { Condition, Subject } from "../../../../lib/rollout/model/conditions.ts";
import { describeRemediesInline } from "../../../../lib/rollout/stop/stop-text.ts";
import { faultOf, faultsWith, nodeFault, outcomesOf, withStatus } from "./conditions.ts";

const ups = nodeFault("w1", "ServiceRunning", "ext-ups");
const kubelet = nodeFault("w1", "ServiceRunning", "kubelet");
const ceph = faultOf({ kind: "storage", name: "Ceph", part: "a/b/PG_DEGRADED" }, "CephCheckPassed");
const booting = nodeFault("w1", "MachineRunning");

const isWorse = (before: Condition[], after: Condition[]) =>
  worseThan(severitiesOf(before), after).length > 0;

test.each([
  ["True", [false, true, true, false]],
  ["False", [false, false, false, false]],
  ["Unknown", [false, true, false, false]],
  ["absent", [false, true, true, false]],
] as const)("after %s, whether True, False, Unknown and absent are worse", (before, expected) => {
  const outcomes = outcomesOf((now) => isWorse(faultsWith(ups, before), withStatus(ups, now)));
  expect(outcomes).toEqual(expected);
});

test.each<[string, boolean, Condition, Condition]>([
  ["is in other words", false, ups, { ...ups, reason: "Failed", message: "other" }],
  ["is about another part", true, ups, nodeFault("w1", "ServiceRunning", "ext-other")],
  ["is about another node", true, ups, nodeFault("w2", "ServiceRunning", "ext-ups")],
  ["affects more", true, { ...ceph, count: 1 }, { ...ceph, count: 2 }],
  ["affects less", false, { ...ceph, count: 2 }, { ...ceph, count: 1 }],
  ["has another type, for an extension", false, ups, { ...ups, type: "Stable" }],
  ["has another type, for a kubelet", true, kubelet, { ...kubelet, type: "Stable" }],
  ["has another type, for storage", true, ceph, { ...ceph, type: "StatusCurrent" }],
])("a fault that %s is worse: %s", (_, expected, before, after) => {
  expect(isWorse([before], [after])).toBe(expected);
});

test("the worst earlier fault of a part counts, in any order", () => {
  const earlier: Condition[] = [ups, { ...ups, type: "Stable", status: "Unknown" }];
  expect([isWorse(earlier, [ups]), isWorse(earlier.toReversed(), [ups])]).toEqual([false, false]);
});

const about = (kind: Subject["kind"], name: string, part?: string, count?: number): Condition => ({
  ...faultOf({ kind, name, part }, "Reachable"),
  count,
});

test.each([
  ["node/w1/kubelet", kubelet],
  ["node/w1/MachineRunning", booting],
  ["node/w1/disk/Samsung-SSD-1TB-", about("node", "w1", "disk//Samsung SSD (1TB)")],
  ["control-plane/etcd/c1", about("etcd member", "c1")],
  ["control-plane/kube-scheduler", about("control plane", "kube-scheduler")],
  ["control-plane/kube-apiserver/c1", about("control plane", "kube-apiserver", "c1")],
  ["deployment/media/plex=2", about("workload", "Deployment", "media/plex", 2)],
  ["ceph/a/b/PG_DEGRADED=32", { ...ceph, count: 32 }],
  ["storage/Reachable", about("storage", "storage")],
  ["check/dns", about("health check", "check/dns")],
])("%s names a fault", (name, fault) => {
  expect(nameOfFault(fault)).toBe(name);
});

test("an allowed fault is accepted only up to the allowed size", () => {
  const faults = [31, 32, 33].map((count) => ({ ...ceph, count }));
  expect(withoutAllowed(faults, ["ceph/a/b/PG_DEGRADED=32"])).toEqual(faults.slice(2));
});

test("the advice allows no more faults than an error lists", () => {
  const faults = Array.from({ length: 21 }, (_, i) => nodeFault(`w${i}`, "Stable", "kubelet"));
  expect(allowFaults(faults, [])[0]?.names).toEqual(faults.slice(0, 20).map(nameOfFault));
});

test("two faults of one service are advised as one override", () => {
  const advice = allowFaults([ups, nodeFault("w1", "Stable", "ext-ups")], []);
  expect(describeRemediesInline(advice)).toContain("use this override once");
});

test("only extensions and Talos controllers may wait for the config that follows an upgrade", () => {
  const waiting = [ups, nodeFault("w1", "ControllerHealthy", "runtime.KernelModuleController")];
  expect([...waiting, kubelet, booting].filter(mayAwaitConfig)).toEqual(waiting);
});
