/** A storage system's disruption budget is waited for, explained, and never overruled. */
import { describe, expect, test } from "vitest";
import { ApiError } from "../../../lib/util/errors.ts";
import {
  declareUpgrade,
  expectOneRun,
  expectStopAtOnce,
  ordinaryCluster,
  trackMaximum,
} from "../support/everyday.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  expectStopped,
  previewText,
  rewriteApi,
  throwing,
} from "../support/helpers.ts";
import { actionsOf } from "../support/stops.ts";

describe("CloudNativePG", () => {
  const command = { instruction: "kubectl cnpg status -n apps pg" };

  /** The primary is on w1. The replica on w2 is Ready, but does not stream. */
  async function withStaleReplica() {
    const { sim, storage } = await ordinaryCluster({ controlPlane: 1, workers: 2 });
    const database = storage.addDatabase("pg", ["w1", "w2"]);
    database.isStaleOn = () => true;
    return { sim, database };
  }

  test("keeps its primary running until a stale replica has been repaired", async () => {
    const { sim, database } = await withStaleReplica();
    declareUpgrade(sim);
    const run = await sim.up();
    expectFailed(run, ["drain-blocked", { fact: "CloudNativePG: apps/pg has not", ...command }]);
    expect(actionsOf(run)).toEqual(["repair"]);
    expect(disruptionsOf(run)).toEqual(["drain c1", "upgrade c1", "drain w1"]);
    expect(sim.isCordoned("w1")).toBe(false);
    database.isStaleOn = undefined;
    await converge(sim);
  });

  test("stops phoebe reboot in the same way", async () => {
    const run = await (await withStaleReplica()).sim.reboot("w1");
    expectFailed(run, ["drain-blocked", command]);
    expect(actionsOf(run)).toEqual(["repair"]);
  });

  test("keeps its primary running on a node that the user has cordoned", async () => {
    const { sim } = await withStaleReplica();
    sim.cordonByHand("w1");
    await expectStopAtOnce(sim, "apps/pg has not switched over");
  });

  test("keeps its primary running if no other node has room, so that there is no drain", async () => {
    const { sim } = await withStaleReplica();
    for (const { hostname } of sim.stack.nodes) if (hostname !== "w1") sim.cordonByHand(hostname);
    const run = await sim.reboot("w1");
    expectFailed(run, ["drain-blocked", "apps/pg has not switched over"]);
    expect(run.changes).toEqual([]);
  });

  test("keeps its primary running if the user overrides another budget of that pod", async () => {
    const { sim } = await withStaleReplica();
    const metadata = { name: "own", namespace: "apps" };
    const spec = { selector: { matchLabels: { "cnpg.io/cluster": "pg" } } };
    rewriteApi(/budgets/, ({ items }) => ({ items: [...items, { ...items[0], metadata, spec }] }));
    sim.stack.allow = ["pdb/apps/own", "pdb/apps/pg-primary"];
    const run = await sim.reboot("w1");
    expectFailed(run, ["drain-blocked", command]);
    expect(run.changes).not.toContain("delete pg");
  });

  test("is drained if it switches over just as an attempt gives up", async () => {
    const { sim, database } = await withStaleReplica();
    sim.before("drained w1", () => Object.assign(database, { isStaleOn: undefined }));
    expect(disruptionsOf(await sim.reboot("w1"))).toEqual(["drain w1", "drain w1", "reboot w1"]);
  });

  test("is given more time while a switchover is under way", async () => {
    const { sim, database } = await withStaleReplica();
    rewriteApi(/cnpg.*clusters/, (answer) => {
      Object.assign(answer.items[0].status, { currentPrimary: "pg-0", targetPrimary: "pg-1" });
      return answer;
    });
    sim.later(900, () => Object.assign(database, { isStaleOn: undefined }));
    expect(disruptionsOf(await sim.reboot("w1"))).toContain("reboot w1");
  });

  test.each([[["c2", "c1", "c3"]], [["c1", "c3"]]])(
    "on %j offers no override for a broken instance",
    async (on) => {
      const { sim, storage } = await ordinaryCluster();
      const database = storage.addDatabase("pg", on);
      database.isUnreadyOn = ({ hostname }) => hostname === "c3";
      const run = await expectStopAtOnce(sim, "cannot spare another instance", command.instruction);
      expect(actionsOf(run)).not.toContain("allow");
      sim.stack.allow = ["cloudnativepg/apps/pg=1"];
      expectStopped(await sim.up(), ["drain-blocked", command]);
    },
  );

  test("does not hold back the only node that can run its broken instances", async () => {
    const { sim, storage } = await ordinaryCluster({ controlPlane: 1, workers: 1 });
    storage.addDatabase("pg", ["w1", "w1"]).failsOn = () => true;
    sim.cordonByHand("c1");
    sim.stack.allow = ["cloudnativepg/apps/pg=2"];
    expect(disruptionsOf(await sim.reboot("w1"))).toContain("reboot w1");
  });

  test.each([[["w2", "w2"]], [["w1", "w2", "w1"]], [["w1", "w2", "w2"]]])(
    "with local volumes on %j stops the run at once, with the setting that helps",
    async (on) => {
      const { sim, storage } = await ordinaryCluster({ controlPlane: 1, workers: 2 });
      const database = storage.addDatabase("pg", on);
      const run = await expectStopAtOnce(sim, "apps/pg has 2 instances", "enablePDB: false");
      expect(actionsOf(run)).toEqual(["repair"]);
      expect(run.seconds).toBeLessThan(60);
      database.budget = undefined;
      await converge(sim);
    },
  );

  test("with two instances on one node needs one run if their volumes can move", async () => {
    const { sim, storage } = await ordinaryCluster({ controlPlane: 1, workers: 2 });
    storage.addDatabase("pg", ["w1", "w2", "w1"]).pinnedBy = undefined;
    await expectOneRun(sim);
  });

  test("needs one run if instances of different databases share their nodes", async () => {
    const { sim, storage } = await ordinaryCluster();
    for (const name of ["orders", "users"]) storage.addDatabase(name, ["c1", "c2"]);
    await expectOneRun(sim);
  });

  test("with all instances on the only node that has room lets that node reboot", async () => {
    const { sim, storage } = await ordinaryCluster({ controlPlane: 1, workers: 1 });
    storage.addDatabase("pg", ["w1", "w1"]);
    sim.cordonByHand("c1");
    expect((await sim.reboot("w1")).error).toBe("");
  });

  test("has its switchovers listed in the preview, only for nodes that reboot", async () => {
    const { sim, storage } = await ordinaryCluster();
    storage.addDatabase("orders", ["c1", "c2"]);
    storage.addDatabase("users", ["c2", "c1"]);
    sim.stack.patch("needsReboot", "c1");
    expect((await previewText(sim)).match(/c\d: .*switch over.*/g)).toEqual([
      expect.stringMatching(/^c1: .*pauses their writes: apps\/orders\.?$/),
    ]);
  });
});

describe("Rook", () => {
  const withCeph = () => ordinaryCluster({ storage: "ceph" });
  const command = "kubectl rook-ceph -n storage ceph status";

  test("is waited for before the cordon while placement groups are not clean", async () => {
    const { sim, storage } = await withCeph();
    storage.backfillSeconds = 1200;
    const cordonedEarly = trackMaximum(sim, () =>
      Number(sim.isCordoned("c2") && storage.blocksDrainOf(sim.machine("c2"))),
    );
    expect((await expectOneRun(sim)).log.join()).toContain("storage/rook-ceph-osd-host-c2");
    expect(cordonedEarly()).toBe(0);
  });

  test("is waited for before the cordon if it closes a budget during a later gate", async () => {
    const { sim } = await withCeph();
    let isClosed = false;
    const closed = {
      metadata: { name: "rook-ceph-osd-host-c2", namespace: "storage" },
      spec: { selector: { matchLabels: { "topology-location-host": "c2" } } },
      status: { disruptionsAllowed: 0, currentHealthy: 1, desiredHealthy: 1 },
    };
    rewriteApi(/budgets/, (answer) => (isClosed ? { items: [closed] } : answer));
    // The baseline is stored after the storage gate has passed.
    sim.after("POST /api/v1/namespaces/kube-system/configmaps", () => {
      isClosed = true;
      sim.later(200, () => {
        isClosed = false;
      });
    });
    const cordonedEarly = trackMaximum(sim, () => Number(isClosed && sim.isCordoned("c2")));
    const run = await sim.reboot("c2");
    expect([run.outcome, cordonedEarly()]).toEqual(["succeeded", 0]);
  });

  test("with a dead OSD stops the run at once, and no override is offered", async () => {
    const { sim } = await withCeph();
    const repair = sim.inject("replicaFailed", "c3");
    const run = await expectStopAtOnce(sim, "rook-ceph-osd-host-c1", command);
    expect(actionsOf(run)).not.toContain("allow");
    repair();
    await converge(sim);
  });

  test("with a dead OSD is not overruled by overrides for its health and its budget", async () => {
    const { sim } = await withCeph();
    sim.inject("replicaFailed", "c3");
    declareUpgrade(sim);
    const allow = ["ceph/storage/rook-ceph/PG_DEGRADED=66", "pdb/storage/rook-ceph-osd-host-c1"];
    const run = await sim.up({ allow });
    expectStopped(run, ["drain-blocked", { instruction: command }]);
    expect(actionsOf(run)).toEqual(["repair"]);
  });

  describe("with a pool that is always undersized", () => {
    const allow = ["ceph/storage/rook-ceph/PG_DEGRADED=8"];
    async function withUndersizedPool() {
      const cluster = await withCeph();
      cluster.storage.undersized.pgs = 8;
      cluster.sim.wait(120);
      return cluster;
    }

    test("stops before the first node, and neither offers nor takes an override", async () => {
      const { sim, storage } = await withUndersizedPool();
      expect(actionsOf(await expectStopAtOnce(sim, "replicated.size"))).not.toContain("allow");
      expectStopped(await sim.up({ allow }), ["preflight", { instruction: "replicated.size" }]);
      storage.undersized.pgs = 0;
      await converge(sim);
    });

    test("lets one node reboot, and does not wait an hour for the next", async () => {
      const { sim } = await withUndersizedPool();
      sim.stack.patch("needsReboot", "c1");
      await converge(sim, { allow });
      sim.stack.patch("needsReboot", "c2");
      const run = await sim.up({ allow });
      expectStopped(run, ["preflight", { instruction: "replicated.size" }]);
      expect(run.seconds).toBeLessThan(900);
    });

    test("offers the override if Rook may count the pool as clean", async () => {
      const { sim } = await withUndersizedPool();
      const spec = { disruptionManagement: { pgHealthyRegex: "^active" } };
      rewriteApi(/cephclusters/, ({ items }) => ({ items: [{ ...items[0], spec }] }));
      expect(actionsOf(await expectStopAtOnce(sim, "undersized"))).toContain("allow");
    });
  });

  test("is waited for while a backfill completes undersized placement groups", async () => {
    const { sim, storage } = await withCeph();
    declareUpgrade(sim);
    for (const pgs of [4, 3, 2, 1, 0])
      sim.later((4 - pgs) * 200, () => Object.assign(storage.undersized, { pgs }));
    sim.wait(60);
    await converge(sim);
  });

  test("holds a removal back, unless the user skips the drain", async () => {
    const { sim, storage } = await ordinaryCluster({ workers: 1, storage: "ceph" });
    storage.backfillSeconds = Infinity;
    await sim.reboot("c1");
    const run = await sim.removeNode("w1", "reset");
    expectStopped(run, ["drain-blocked", { instruction: command }]);
    expect(actionsOf(run)).toEqual(["repair"]);
    sim.user.exported = { allow: ["skip/drain/w1"] };
    expect((await sim.removeNode("w1", "reset")).error).toBe("");
  });

  test("holds a node back while its budgets cannot be read", async () => {
    const { sim } = await withCeph();
    rewriteApi(/budgets/, throwing(new ApiError(500, "no budgets")));
    expectStopped(await sim.reboot("c1"), ["storage-degraded", "no budgets"]);
  });
});

describe("Longhorn", () => {
  async function movingLastReplica(evictionSeconds: number) {
    const cluster = await ordinaryCluster({ storage: "longhorn" });
    const { sim, storage } = cluster;
    storage.drainPolicy = "block-for-eviction-if-contains-last-replica";
    storage.evictionSeconds = evictionSeconds;
    storage.addDetached("cache", [sim.machine("c2")]);
    return cluster;
  }

  test("may take longer than the drain timeout to move a last replica", async () => {
    const { sim } = await movingLastReplica(720);
    expect((await expectOneRun(sim)).log.join()).toContain("holds the last replica of cache");
  });

  test.each([
    "block-for-eviction",
    "block-for-eviction-if-contains-last-replica",
    "block-if-contains-last-replica",
  ])("with a strict-local volume and %s stops the run at once", async (policy) => {
    const { sim, storage } = await movingLastReplica(86_400);
    storage.drainPolicy = policy;
    rewriteApi(/longhorn.*volumes/, (answer) => {
      answer.items.at(-1).spec.dataLocality = "strict-local";
      return answer;
    });
    const run = await expectStopAtOnce(sim, "strict-local", "allow-if-replica-is-stopped");
    expect(new Set(actionsOf(run))).toEqual(new Set(["repair"]));
    storage.drainPolicy = "allow-if-replica-is-stopped";
    await converge(sim);
  });

  test("with block-for-eviction and no spare node stops the run at once", async () => {
    const { sim, storage } = await ordinaryCluster({ storage: "longhorn" });
    storage.drainPolicy = "block-for-eviction";
    const remedy = "block-for-eviction-if-contains-last-replica";
    await expectStopAtOnce(sim, "No other node can take that replica", remedy);
    storage.drainPolicy = remedy;
    await converge(sim);
  });

  test("has its volume shown at the storage timeout, which the user can raise", async () => {
    const { sim } = await movingLastReplica(5000);
    const run = await sim.reboot("c2");
    expectFailed(run, [
      "drain-blocked",
      { fact: /Longhorn: .* cache/, instruction: "-n storage logs" },
    ]);
    expect(actionsOf(run)).toEqual(["wait", "repair"]);
    expect(run.error).toContain("raise phoebe:storageTimeout");
  });

  test("does not hide another budget that blocks the drain", async () => {
    const { sim, workloads } = await movingLastReplica(720);
    workloads.add("StatefulSet", "logs", {
      on: ["c2"],
      budget: { owner: "Logs", minAvailable: 1 },
    });
    expectFailed(await sim.reboot("c2"), ["drain-blocked", { permanentOverride: "pdb/apps/logs" }]);
  });
});
