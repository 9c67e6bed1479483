/** Upgrades over storage that is slightly broken, and stays so. Rebuilds are always awaited. */

import { describe, expect, test } from "vitest";
import {
  declareUpgrade,
  expectOneDecision,
  expectOneRun,
  expectStopAtOnce,
  ordinaryCluster,
  trackMaximum,
  trackOutage,
} from "./everyday.ts";
import { runWithAdvice } from "./generated/advice.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  expectStopped,
  previewText,
  rewriteApi,
} from "./helpers.ts";
import type { Machine } from "./model/machine.ts";
import type { Simulation } from "./simulation.ts";
import { actionsOf, codesOf, lastingNamesOf } from "./stops.ts";

/** Returns a function for the most replicas that were missing or behind at once. */
const trackDegraded = (sim: Simulation) =>
  trackMaximum(sim, () => sim.cluster.storage.degraded.length);

describe("Ceph", () => {
  const undersized = { objects: 12, degradedPgs: 4, pgs: 32 };
  const pool = "ceph/storage/rook-ceph/PG_DEGRADED=36";

  test("with harmless warnings needs one run", async () => {
    const { sim } = await ordinaryCluster({ storage: "ceph" });
    const checks = ["MON_CLOCK_SKEW", "RECENT_CRASH", "OSDMAP_FLAGS", "SLOW_OPS", "MON_DISK_LOW"];
    rewriteApi(/cephclusters/, (answer) => {
      const { ceph } = answer.items[0].status;
      ceph.health = "HEALTH_WARN";
      for (const check of [...checks, "OBJECT_MISPLACED"])
        ceph.details[check] = { severity: "HEALTH_WARN", message: check };
      return answer;
    });
    await expectOneRun(sim);
  });

  test("with a pool that is always undersized needs one line, for an upgrade and an edit", async () => {
    const { sim, storage } = await ordinaryCluster({ workers: 3, storage: "ceph" });
    storage.undersized = undersized;
    sim.stack.patch("needsReboot");
    await expectOneDecision(sim, pool);
  });

  test("is still awaited while it recovers, although the pool is allowed", async () => {
    const { sim, storage } = await ordinaryCluster({ storage: "ceph", stack: { allow: [pool] } });
    Object.assign(storage, { undersized, rebuildSeconds: 1800 });
    const degraded = trackDegraded(sim);
    await expectOneRun(sim);
    expect(degraded()).toBe(1);
  });

  describe("whose placement groups are all undersized", () => {
    const allUndersized = { objects: 9000, degradedPgs: 33, pgs: 33 };
    const name = "ceph/storage/rook-ceph/PG_DEGRADED=66";

    async function withAllUndersized(allow: string[]) {
      const cluster = await ordinaryCluster({ storage: "ceph", stack: { allow } });
      cluster.storage.undersized = { ...allUndersized };
      return cluster;
    }

    test.each([0, 120, 200])("is awaited if its recovery begins after %i s", async (pause) => {
      const { sim, storage } = await withAllUndersized([name]);
      storage.rebuildSeconds = 1200;
      rewriteApi(/cephclusters/, (answer) => {
        const { details, lastChecked } = answer.items[0].status.ceph;
        const check = details.PG_DEGRADED;
        if (check.message.includes("66 pgs undersized")) details.OSD_DOWN = { message: "1 down" };
        // The same placement groups are affected, so only the number of objects shows a recovery.
        check.message = check.message.replace(/\d+ pgs/g, "33 pgs");
        const begunBy = Date.parse(lastChecked) / 1000 - pause;
        if (storage.degraded.some(({ replicaSynced }) => replicaSynced.followsSince > begunBy))
          check.message = check.message.replace(/\d+\//, "29000/");
        return answer;
      });
      const degraded = trackDegraded(sim);
      await expectOneRun(sim);
      expect(degraded()).toBe(1);
    });

    /** As while a snapshot is being trimmed. */
    function shrinkPool(sim: Simulation): void {
      const { scheduler, storage } = sim.cluster;
      const shrink = () => {
        storage.undersized.objects--;
        scheduler.after(30, shrink);
      };
      shrink();
    }

    test("needs one run while the allowed pool shrinks", async () => {
      const { sim } = await withAllUndersized([name]);
      shrinkPool(sim);
      await expectOneRun(sim);
    });

    test("is named at once while the pool shrinks", async () => {
      const { sim } = await withAllUndersized([]);
      shrinkPool(sim);
      await expectStopAtOnce(sim, name);
    });
  });

  test("stops for a lost OSD, although the pool is allowed", async () => {
    const { sim, storage } = await ordinaryCluster({ storage: "ceph", stack: { allow: [pool] } });
    storage.undersized = undersized;
    sim.inject("replicaFailed", "c3");
    await expectStopAtOnce(sim, "PG_DEGRADED");
  });

  // With any size in the stack file, a later loss of that size would go unnoticed.
  test("offers no name with the size that a recovery has added", async () => {
    const { sim, storage } = await ordinaryCluster({ storage: "ceph" });
    Object.assign(storage, { undersized, rebuildSeconds: 1200 });
    declareUpgrade(sim);
    sim.powerCycle("c3");
    sim.wait(240);
    expect(lastingNamesOf(await sim.up())).toEqual([pool]);
  });

  test("does not take a count that grows with new writes for progress", async () => {
    const { sim, storage } = await ordinaryCluster({ storage: "ceph" });
    storage.undersized = { ...undersized };
    sim.onEveryCall(() => storage.undersized.objects++);
    declareUpgrade(sim);
    const run = await sim.up();
    expectStopped(run, ["preflight", { permanentOverride: pool }]);
    expect(run.seconds).toBeLessThan(600);
  });
});

describe.each(["longhorn", "ceph"] as const)("a rebuild of over an hour, with %s", (kind) => {
  async function withSlowRebuilds() {
    const { sim, storage } = await ordinaryCluster({ storage: kind });
    storage.rebuildSeconds = 9000;
    declareUpgrade(sim);
    return sim;
  }

  test("advises another run, and offers no way past it", async () => {
    expect(actionsOf(await (await withSlowRebuilds()).up())).toEqual(["wait"]);
  });

  test("ends without two replicas ever missing, for a user who follows the advice", async () => {
    const sim = await withSlowRebuilds();
    const degraded = trackDegraded(sim);
    const { result, remedies } = await runWithAdvice(sim, () => sim.up());
    expect([result.outcome, new Set(remedies)]).toEqual(["succeeded", new Set(["wait"])]);
    expect(degraded()).toBe(1);
  });
});

test("degraded storage is read every ten seconds", async () => {
  const { sim } = await ordinaryCluster({ storage: "longhorn" });
  sim.after("reboot c1", () => sim.injectFor(900, "replicaFailed", "c1"));
  const readAt: number[] = [];
  rewriteApi(/longhorn.*volumes/, (answer) => {
    if (sim.history().includes("waiting for healthy storage"))
      readAt.push(sim.cluster.scheduler.now);
    return answer;
  });
  sim.stack.patch("needsReboot", "c1", "c2");
  await sim.up();
  const [first = 0, second = Infinity] = readAt;
  expect(second - first).toBeLessThan(12);
});

describe("Longhorn", () => {
  const withLonghorn = () => ordinaryCluster({ storage: "longhorn" });

  test("with a detached volume needs one run", async () => {
    const { sim, storage } = await withLonghorn();
    storage.addDetached("old", [sim.machine("c1"), sim.machine("c2")]);
    await expectOneRun(sim);
  });

  test("names all last replicas at once, with the setting that lets them stop", async () => {
    const { sim, storage } = await withLonghorn();
    storage.drainPolicy = "block-if-contains-last-replica";
    for (const node of ["c2", "c3"]) storage.addDetached(`cache-${node}`, [sim.machine(node)]);
    const remedy = "allow-if-replica-is-stopped";
    await expectStopAtOnce(sim, "cache-c2", "cache-c3", remedy);
    storage.drainPolicy = remedy;
    await converge(sim);
  });

  test("needs one line for each volume that always lacks a replica, and still waits", async () => {
    const { sim, storage } = await withLonghorn();
    storage.unschedulable.set("library", 1).set("photos", 2);
    storage.rebuildSeconds = 900;
    const degraded = trackDegraded(sim);
    await expectOneDecision(sim, "longhorn/apps/library=1", "longhorn/apps/photos=2");
    expect(degraded()).toBe(1);
  });

  test("stops when an allowed volume lacks one more", async () => {
    const { sim, storage } = await withLonghorn();
    storage.unschedulable.set("library", 2);
    sim.stack.allow = ["longhorn/apps/library=1"];
    await expectStopAtOnce(sim, "longhorn/apps/library=2");
  });
});

describe("CloudNativePG", () => {
  test("with three instances needs one run, and never lacks two", async () => {
    const { sim, storage } = await ordinaryCluster();
    const outage = trackOutage(sim, storage.addDatabase("pg", ["c1", "c2", "c3"]));
    await expectOneRun(sim);
    expect(outage()).toBe(1);
  });

  test("with a hibernated cluster needs one run", async () => {
    const { sim, storage } = await ordinaryCluster();
    storage.addDatabase("pg", ["c1", "c2"]);
    const metadata = {
      name: "old",
      namespace: "apps",
      annotations: { "cnpg.io/hibernation": "on" },
    };
    rewriteApi(/cnpg.*clusters/, ({ items }) => ({
      items: [...items, { metadata, spec: { instances: 2 }, status: {} }],
    }));
    await expectOneRun(sim);
  });

  test("names all clusters of one instance at once, with the setting that lets them stop", async () => {
    const { sim, storage } = await ordinaryCluster();
    const databases = ["c2", "c3"].map((node) => storage.addDatabase(`pg-${node}`, [node]));
    await expectStopAtOnce(sim, "apps/pg-c2", "apps/pg-c3", "enablePDB: false");
    for (const database of databases) database.budget = undefined;
    await converge(sim);
  });

  test("offers a line for an instance that may be starting only on a condition", async () => {
    const { sim, storage } = await ordinaryCluster();
    const database = storage.addDatabase("pg", ["c1", "c2", "c3"]);
    database.failsOn = ({ hostname }) => hostname === "c3";
    declareUpgrade(sim);
    expect(await previewText(sim)).toContain("Only if this state is normal");
  });

  test("needs one line for an instance that never starts, and waits for the others", async () => {
    const { sim, storage } = await ordinaryCluster();
    const database = storage.addDatabase("pg", ["c1", "c2", "c3"]);
    database.failsOn = ({ hostname }) => hostname === "c3";
    const outage = trackOutage(sim, database);
    await expectOneDecision(sim, "cloudnativepg/apps/pg=1");
    expect(outage()).toBe(2);
  });
});

describe.each([
  ["CloudNativePG", "none", /apps\/pg: 2 of 3 .*\(pg-\d on c2: CrashLoopBackOff/],
  ["Longhorn", "longhorn", /not rebuilding \(its replica on c2 has failed\)/],
  ["Ceph", "ceph", /Degraded data .*\(osd-c2 on c2: it is not ready/],
] as const)("when a replica of %s fails on c2", (_, kind, quote) => {
  const isUpgraded = ({ image }: Machine) => image.talosVersion === "v1.14.2";
  const withUpgrade = (machine: Machine) => machine.hostname === "c2" && isUpgraded(machine);

  async function withStorage() {
    const { sim, storage } = await ordinaryCluster({ storage: kind });
    const data = kind === "none" ? storage.addDatabase("pg", ["c1", "c2", "c3"]) : storage;
    declareUpgrade(sim);
    return { sim, data };
  }

  async function halted() {
    const { sim, data } = await withStorage();
    data.failsOn = withUpgrade;
    return { sim, data, halt: await sim.up() };
  }

  function revert(sim: Simulation) {
    sim.stack.talosVersion = "v1.14.1";
    sim.user.exported = { allow: ["downgrade/v1.14.2"] };
  }

  test("after c2's upgrade, the rollout halts and stays halted", async () => {
    const { sim, halt } = await halted();
    for (const run of [halt, await sim.up()]) {
      expectFailed(run, ["halted", quote]);
      expectFailed(run, ["halted", { nodes: ["c2"] }]);
      expect(actionsOf(run)).toEqual(["go-back", "fix", "allow"]);
    }
  });

  test("after c2's upgrade, reverting the upgrade repairs the replica", async () => {
    const { sim } = await halted();
    revert(sim);
    expect(await previewText(sim)).not.toContain("changes no healthy node");
    await converge(sim);
  });

  test("permanently, c2 is reverted, but c1 is not, because c1 has a healthy replica", async () => {
    const { sim, data } = await halted();
    data.failsOn = ({ hostname }) => hostname === "c2";
    revert(sim);
    const run = await sim.up();
    expect(disruptionsOf(run)).toEqual(["drain c2", "upgrade c2"]);
    expect(codesOf(run)).toEqual(["storage-degraded"]);
  });

  test("after c3's upgrade, c2 is reverted first", async () => {
    const { sim, data } = await withStorage();
    sim.after("upgrade c3", () => Object.assign(data, { failsOn: withUpgrade }));
    expect(codesOf(await sim.up())).toEqual(["halted"]);
    revert(sim);
    expect(disruptionsOf(await converge(sim))[0]).toBe("drain c2");
  });

  test("if the run is killed before its halt, the revert of c3 stops and names the nodes to pause", async () => {
    const { sim, data } = await withStorage();
    sim.after("upgrade c3", () => Object.assign(data, { failsOn: withUpgrade }));
    sim.after("applyConfig c3", () => sim.kill());
    await sim.up();
    sim.wait(900);
    revert(sim);
    expectFailed(await sim.up(), [
      "storage-degraded",
      { instruction: /failed on c2\. .*paused: true for c1, c3 / },
    ]);
    for (const paused of [true, false]) {
      for (const hostname of ["c1", "c3"]) sim.stack.node(hostname).paused = paused;
      await converge(sim);
    }
  });

  test("before c2's upgrade, the advice is to find the cause before reverting", async () => {
    const { sim, data } = await withStorage();
    sim.after("upgrade c1", () => {
      data.failsOn = ({ hostname }) => hostname === "c2";
    });
    const run = await sim.up();
    expect(actionsOf(run).slice(0, 2)).toEqual(["fix", "go-back"]);
    expect(disruptionsOf(run)).toEqual(["drain c1", "upgrade c1"]);
  });
});
