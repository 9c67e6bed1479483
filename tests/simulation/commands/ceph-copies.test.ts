/** An OSD leaves the cluster unasked only if Ceph's pools keep its data on another host. */
import { expect, test } from "vitest";
import { expectStopped, smallCluster } from "../support/helpers.ts";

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
