/** Upgrades over storage that is slightly broken, and stays so. Rebuilds are always awaited. */

import { describe, expect, test } from "vitest";
import { headlineOf } from "../../../lib/rollout/stop/stop-text.ts";
import { runWithAdvice } from "../generated/advice.ts";
import type { Machine } from "../model/machine.ts";
import type { Simulation } from "../simulation.ts";
import {
  declareUpgrade,
  expectOneDecision,
  expectOneRun,
  expectStopAtOnce,
  ordinaryCluster,
  trackMaximum,
  trackOutage,
} from "../support/everyday.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  expectStopped,
  previewText,
  rewriteApi,
} from "../support/helpers.ts";
import { actionsOf, codesOf, lastingNamesOf, oneRunNamesOf } from "../support/stops.ts";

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

  describe("with a pool that is always undersized, and without Rook's budgets,", () => {
    async function withUndersizedPool() {
      const cluster = await ordinaryCluster({ storage: "ceph" });
      Object.assign(cluster.storage, { undersized: { ...undersized }, managesBudgets: false });
      declareUpgrade(cluster.sim);
      return cluster;
    }

    test("needs an override for each run, and is still awaited while it recovers", async () => {
      const { sim, storage } = await withUndersizedPool();
      storage.rebuildSeconds = 1800;
      const degraded = trackDegraded(sim);
      const run = await sim.up();
      expect([oneRunNamesOf(run), lastingNamesOf(run)]).toEqual([[pool], []]);
      await converge(sim, { allow: [pool] });
      expect(degraded()).toBe(1);
    });

    test("stops for a lost OSD, although the pool is allowed", async () => {
      const { sim } = await withUndersizedPool();
      sim.inject("replicaFailed", "c3");
      sim.wait(120);
      expectStopped(await sim.up({ allow: [pool] }), ["preflight", "65 pgs undersized"]);
    });

    test("offers no override with the size that a recovery has added", async () => {
      const { sim, storage } = await withUndersizedPool();
      storage.rebuildSeconds = 1200;
      sim.powerCycle("c3");
      sim.wait(240);
      expect(oneRunNamesOf(await sim.up())).toEqual([pool]);
    });

    test.each([
      ["grows with new writes", 1],
      ["shrinks with deletions", -1],
    ])("does not take a count that %s for progress", async (_, step) => {
      const { sim, storage } = await withUndersizedPool();
      storage.undersized.objects = 9000;
      sim.wait(120);
      sim.onEveryCall(() => {
        storage.undersized.objects += step;
      });
      expectStopped(await sim.up(), ["preflight", { override: pool }]);
    });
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
    expect(actionsOf(await (await withSlowRebuilds()).up())).toEqual(
      kind === "ceph" ? ["wait", "repair"] : ["wait"],
    );
  });

  test("ends without two replicas ever missing, for a user who follows the advice", async () => {
    const sim = await withSlowRebuilds();
    const degraded = trackDegraded(sim);
    const { result, remedies } = await runWithAdvice(sim, () => sim.up());
    const others = remedies.filter((name) => !["wait", "repair"].includes(name));
    expect([result.outcome, remedies.length > 0, others]).toEqual(["succeeded", true, []]);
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

  test("without budgets offers a line for an instance that may be starting only on a condition", async () => {
    const { sim, storage } = await ordinaryCluster();
    const database = storage.addDatabase("pg", ["c1", "c2", "c3"]);
    database.budget = undefined;
    database.failsOn = ({ hostname }) => hostname === "c3";
    declareUpgrade(sim);
    expect(await previewText(sim)).toContain("Only if this state is normal");
  });

  test("without budgets holds the reboots back while its Ready replicas do not stream", async () => {
    const { sim, storage } = await ordinaryCluster();
    storage.addDatabase("pg", ["c1", "c2"]).budget = undefined;
    storage.notStreaming.add("pg");
    sim.wait(600);
    declareUpgrade(sim);
    const run = await sim.up();
    expect([run.changes, run.error]).toEqual([
      [],
      expect.stringContaining("0 of 1 replicas stream"),
    ]);
    storage.notStreaming.clear();
    await converge(sim);
  });

  test("without budgets needs one line for an instance that never starts, and waits for the others", async () => {
    const { sim, storage } = await ordinaryCluster();
    const database = storage.addDatabase("pg", ["c1", "c2", "c3"]);
    database.budget = undefined;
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
      // Only Longhorn's budgets would let the next node go down.
      expect(actionsOf(run)).toEqual(
        kind === "longhorn" ? ["go-back", "fix", "allow"] : ["go-back", "fix"],
      );
    }
  });

  test("after c2's upgrade, reverting the upgrade repairs the replica", async () => {
    const { sim } = await halted();
    revert(sim);
    expect(await previewText(sim)).not.toContain(headlineOf({ code: "would-stop" }));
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
