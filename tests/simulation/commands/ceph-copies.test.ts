/** An OSD leaves the cluster unasked only if Ceph's pools keep its data on another host. */
import { expect, test } from "vitest";
import { expectFailed, expectStopped, smallCluster } from "../support/helpers.ts";

test("a pool with failureDomain: osd stops remove-node", async () => {
  const sim = await smallCluster({ workers: 2, storage: "ceph" });
  sim.cluster.storage.pool = { failureDomain: "osd", replicated: { size: 2 } };
  expectStopped(await sim.removeNode("w1", "reset"), ["only-copy", "storage/blocks"]);
});

test("two replicas on different hosts let a node go", async () => {
  const sim = await smallCluster({ workers: 2, storage: "ceph" });
  sim.cluster.storage.pool = { replicated: { size: 2 } };
  expect((await sim.removeNode("w1", "reset")).outcome).toBe("succeeded");
});

test("a pool that only Ceph knows stops remove-node after the drain, which is undone", async () => {
  const sim = await smallCluster({ workers: 2, storage: "ceph" });
  sim.cluster.storage.hasHiddenPool = true;
  const run = await sim.removeNode("w1", "reset");
  expectFailed(run, ["only-copy", "which reports PG_AVAILABILITY"]);
  expect(sim.machine("w1").isDrained).toBe(false);

  sim.user.eraseData = [`w1:${sim.cluster.storage.irreplaceableOsdOn(sim.machine("w1"))}`];
  expect((await sim.removeNode("w1", "reset")).outcome).toBe("succeeded");
});

test("a status from before the drain proves no copy", async () => {
  const sim = await smallCluster({ workers: 2, storage: "ceph" });
  const w1 = sim.machine("w1");
  const { storage } = sim.cluster;
  Object.defineProperty(storage, "rookStopsAt", { get: () => (w1.isDrained ? 0 : Infinity) });
  expectFailed(await sim.removeNode("w1", "reset"), ["only-copy", "has not refreshed"]);
});
