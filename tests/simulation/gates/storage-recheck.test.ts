/** Tests what keeps a node from rebooting if storage gets worse after the `storage` gate. */
import { expect, test } from "vitest";
import { readPassedStorage } from "../../../lib/rollout/gates/storage-recheck.ts";
import { answerOf, declaredNode } from "../support/decisions.ts";
import { converge, disruptionsOf, expectFailed, smallCluster } from "../support/helpers.ts";

test.each(["longhorn", "ceph"] as const)(
  "a %s replica that fails on another node during the drain prevents the reboot",
  async (storage) => {
    const sim = await smallCluster({ workers: 2, storage });
    sim.stack.patch("needsReboot", "w1");
    sim.after("drained w1", () => sim.inject("replicaFailed", "w2"));
    const run = await sim.up();
    expectFailed(run, ["storage-degraded"]);
    expect(disruptionsOf(run)).toEqual(["drain w1"]);
    expect(sim.isCordoned("w1")).toBe(false);
  },
);

test("a replica that fails during the installation prevents the reboot", async () => {
  const sim = await smallCluster({ workers: 2, storage: "longhorn" });
  sim.stack.talosVersion = "v1.14.2";
  sim.after("install w1", () => sim.inject("replicaFailed", "w2"));
  const run = await sim.up();
  expect(run.outcome).toBe("failed");
  expect(disruptionsOf(run)).not.toContain("reboot w1");
  expect(sim.isCordoned("w1")).toBe(false);
});

test("the node reboots in the same run once that replica is rebuilt", async () => {
  const sim = await smallCluster({ workers: 2, storage: "longhorn" });
  sim.stack.patch("needsReboot", "w1");
  sim.after("drained w1", () => sim.inject("replicaFailed", "w2")());
  expect(disruptionsOf(await converge(sim))).toEqual(["drain w1", "drain w1", "reboot w1"]);
});

test("a node that is not drained does not reboot after a new storage problem", async () => {
  const sim = await smallCluster({ storage: "longhorn" });
  sim.stack.patch("needsReboot", "w1");
  sim.after("applyConfig w1 staged", () => sim.inject("storageError"));
  sim.cordonByHand("c1");
  const run = await sim.up();
  expectFailed(run, ["storage-degraded"]);
  expect(disruptionsOf(run)).toEqual([]);
});

test("the error names a replica that fails in every drain", async () => {
  const sim = await smallCluster({ workers: 2, storage: "longhorn" });
  sim.stack.patch("needsReboot", "w1");
  const failReplica = (call: string) =>
    call === "drained w1" && sim.injectFor(50, "replicaFailed", "w2");
  sim.onEveryCall(failReplica, "after");
  const run = await sim.up();
  expectFailed(run, ["keeps-changing", "the replicas of shared (Longhorn) on other nodes"]);
  expect(disruptionsOf(run)).not.toContain("reboot w1");
  expect(sim.isCordoned("w1")).toBe(false);
});

test("a replica that recovers just before the gate's last reading has to keep working", async () => {
  const sim = await smallCluster({ workers: 2, storage: "longhorn" });
  const recover = sim.inject("replicaFailed", "w2");
  sim.wait(60);
  // That reading begins with the disruption budgets.
  sim.before("GET /apis/policy", () => {
    recover();
    sim.wait(600);
  });
  const request = { node: declaredNode(sim, "w1"), change: undefined, drains: true };
  const passed = await answerOf(sim, (context) => readPassedStorage(context, request));
  expect(passed?.problems).toEqual({});
  expect([...(passed?.copies.values() ?? [])].flat()).toContain("w2");
});

test.each([
  ["the cordon", "PATCH /api/v1/nodes/w1"],
  ["the drain's first reading", "GET /apis/policy"],
])("no pod is evicted if another node goes down during %s", async (_, request) => {
  const sim = await smallCluster({ workers: 2, storage: "longhorn" });
  sim.stack.patch("needsReboot", "w1");
  sim.after(
    (call) => call.startsWith(request) && sim.isCordoned("w1"),
    () => sim.wipe("w2"),
  );
  const run = await sim.up();
  expectFailed(run, ["peer-down"]);
  expect(disruptionsOf(run)).toEqual([]);
  expect(sim.isCordoned("w1")).toBe(false);
});
