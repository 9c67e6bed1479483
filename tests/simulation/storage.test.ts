/** Tests the `storage` gate: which states of replicated storage let a node go down. */
import { describe, expect, test } from "vitest";
import { isStorageHealthy } from "../../lib/rollout/gates/storage.ts";
import type { RolloutChange } from "../../lib/rollout/health/halt.ts";
import { imageIdOf } from "../../lib/rollout/model/node-state.ts";
import { ApiError } from "../../lib/util/errors.ts";
import { answerOf, declaredNode } from "./decisions.ts";
import {
  advisedSkips,
  converge,
  disruptionsOf,
  expectFailed,
  expectStopped,
  expectSuccess,
  previewText,
  rewriteApi,
  smallCluster,
  throwing,
} from "./helpers.ts";
import type { Json } from "./model/machine-config.ts";
import { noAnswer } from "./model/process.ts";
import { actionsOf } from "./stops.ts";

describe("storage", () => {
  async function pendingReboot(storage: "ceph" | "longhorn") {
    const sim = await smallCluster({ storage });
    sim.stack.patch("needsReboot", "w1");
    return sim;
  }

  test("Ceph in HEALTH_ERR holds a reboot back, as the preview says", async () => {
    const sim = await pendingReboot("ceph");
    sim.inject("storageError");
    sim.wait(120);
    expect(await previewText(sim)).toContain("Ceph: Possible data damage");
    expectStopped(await sim.up(), [
      "preflight",
      { fact: "Possible data damage", override: "ceph/storage/rook-ceph/PG_DAMAGED" },
    ]);
  });

  test("a Ceph status from before the previous node returned does not count", async () => {
    const sim = await smallCluster({ workers: 2, storage: "ceph" });
    sim.stack.patch("needsReboot", "w1", "w2");
    sim.before("reboot w1", () => {
      const items = sim.cluster.storage.list("cephclusters");
      Object.assign(items[0].status.ceph, { health: "HEALTH_OK", details: {} });
      rewriteApi(/cephclusters/, () => ({ items }));
    });
    const run = await sim.up();
    expectFailed(run, ["storage-degraded"]);
    expect(disruptionsOf(run)).toEqual(["drain w1", "reboot w1"]);
  });

  test.each([1, 2])(
    "an HTTP 429 on storage check %i is retried within seconds",
    async (failing) => {
      const sim = await pendingReboot("longhorn");
      const times: number[] = [];
      sim.user.looksForStops = false;
      rewriteApi(/v1beta2\/volumes/, (answer) => {
        // The comparisons with the baseline follow the gate's readings.
        if (sim.cluster.baseline || sim.history().includes("> drain")) return answer;
        if (times.push(sim.cluster.scheduler.now) === failing) throw new ApiError(429, "slow down");
        return answer;
      });
      await converge(sim);
      // The last one is that of the first comparison.
      expect(times).toHaveLength(4);
      expect(Math.max(...times) - Math.min(...times)).toBeLessThan(70);
    },
  );

  test("an error never counts as healthy", async () => {
    const sim = await pendingReboot("longhorn");
    rewriteApi(/longhorn/, throwing(new ApiError(500, "webhook failed")));
    expectStopped(await sim.up(), ["storage-degraded", "webhook failed"]);
  });

  test.each([
    ["waited for while it recovers", 1, undefined],
    ["given up on early if it does not", 0, expect.stringContaining("1000 objects degraded")],
  ])("a degraded Ceph is %s", async (_, objectsPerSecond, error) => {
    const sim = await pendingReboot("ceph");
    const start = sim.cluster.scheduler.now;
    rewriteApi(/cephclusters/, (answer) => {
      const elapsed = Math.floor(sim.cluster.scheduler.now - start);
      const message = `${1000 - objectsPerSecond * elapsed} objects degraded`;
      if (elapsed < 900) answer.items[0].status.ceph.details = { PG_DEGRADED: { message } };
      return answer;
    });
    expect((await sim.up()).error || undefined).toEqual(error);
  });

  test("a volume that is not rebuilding times out early", async () => {
    const sim = await pendingReboot("longhorn");
    sim.inject("storageError");
    const run = await sim.up();
    expectStopped(run, ["preflight", { permanentOverride: "longhorn/shared=1" }]);
    expect(run.seconds).toBeLessThan(1200);
  });

  test("a long rebuild is waited for", async () => {
    const sim = await pendingReboot("longhorn");
    sim.cluster.storage.rebuildSeconds = 2000;
    const startRebuild = sim.inject("replicaFailed", "c1");
    startRebuild();
    expect((await converge(sim)).seconds).toBeGreaterThan(1000);
  });

  test("a node reported as NotReady reboots without storage check or drain", async () => {
    const sim = await pendingReboot("longhorn");
    sim.inject("storageError");
    sim.injectUntil("reboot w1", "kubeletDown", "w1");
    sim.wait(120);
    expect(disruptionsOf(await converge(sim))).toEqual(["reboot w1"]);
  });

  test("the only node reboots without storage check or drain", async () => {
    const sim = await smallCluster({ workers: 0, storage: "longhorn" });
    sim.inject("storageError");
    sim.stack.patch("needsReboot");
    expect(disruptionsOf(await converge(sim))).toEqual(["reboot c1"]);
  });

  test("a drain that storage would block forever is not started", async () => {
    const sim = await pendingReboot("longhorn");
    sim.cluster.storage.addDetached("single", [sim.machine("w1")]);
    rewriteApi(/settings/, () => ({ items: [] }));
    expect(await previewText(sim)).toContain("w1 cannot be drained");
    expectStopped(await sim.up(), ["preflight", { instruction: "allow-if-replica-is-stopped" }]);
  });

  test("a resumed run removes its own cordon, and no manual one", async () => {
    const sim = await smallCluster({ workers: 2, storage: "longhorn" });
    sim.cordonByHand("w2");
    sim.stack.patch("needsReboot", "w1", "w2");
    sim.after("drained w1", () => sim.kill());
    await sim.up();
    // The replica on w2 does not come back for as long as w2 is cordoned.
    expect((await sim.up()).remedies[0]).toEqual({ action: "uncordon", hostnames: ["w2"] });
    expect(sim.differences()).toEqual([]);
    expect([sim.isCordoned("w1"), sim.isCordoned("w2")]).toEqual([false, true]);
  });
});

describe("the storage gate", () => {
  const upgradeWithCeph = async (rewrite: (status: Json) => Json) => {
    const sim = await smallCluster({ storage: "ceph" });
    rewriteApi(/cephclusters/, ({ items }) => ({
      items: items.map((item: Json) => ({
        ...item,
        status: { ceph: { ...item.status.ceph, ...rewrite(item.status.ceph) } },
      })),
    }));
    sim.stack.talosVersion = "v1.14.2";
    return sim.up();
  };
  const cephError =
    (check: string) =>
    ({ details }: Json) => ({
      health: "HEALTH_ERR",
      details: { ...details, [check]: { severity: "HEALTH_ERR", message: check } },
    });

  test("reports a crashed module of Ceph's manager, and goes on", async () => {
    const { error, log } = await upgradeWithCeph(cephError("MGR_MODULE_ERROR"));
    expect(error).toBe("");
    expect(log.join()).toContain("Ceph: MGR_MODULE_ERROR");
  });

  test("stops at any other error, and offers its name only for one run", async () => {
    const run = await upgradeWithCeph(cephError("OSD_FULL"));
    expectStopped(run, ["preflight", { override: "ceph/storage/rook-ceph/OSD_FULL" }]);
    expect(run.error).toContain("can lose data");
    expect(run.error).not.toContain("phoebe:allow");
  });

  test("does not depend on this computer's clock", async () => {
    const { error } = await upgradeWithCeph(({ lastChecked }) => ({
      lastChecked: new Date(Date.parse(lastChecked) - 360_000).toISOString(),
    }));
    expect(error).toBe("");
  });

  test("gives up early if Rook no longer refreshes Ceph's status", async () => {
    const run = await upgradeWithCeph(() => ({ lastChecked: "2001-01-01T00:00:00Z" }));
    expectStopped(run, ["storage-degraded", "has not been refreshed"]);
    expect(run.seconds).toBeLessThan(600);
  });

  test("waits while Longhorn delays the replacement of a replica", async () => {
    const sim = await smallCluster({ workers: 2, storage: "longhorn" });
    sim.stack.talosVersion = "v1.14.2";
    sim.after("upgrade w1", () => sim.injectFor(600, "replicaFailed", "w1"));
    await converge(sim);
  });

  test("offers no lasting name for data that is degraded because an OSD is down", async () => {
    const details = {
      OSD_DOWN: { message: "1 osds down" },
      PG_DEGRADED: { message: "9 pgs undersized" },
    };
    const run = await upgradeWithCeph((status) => ({ ...status, details }));
    expectStopped(run, ["preflight", { override: "ceph/storage/rook-ceph/OSD_DOWN=9" }]);
    expect(run.error).toContain("can lose data");
  });
});

test("storage that was degraded between two healthy readings is read once more", async () => {
  const sim = await smallCluster({ storage: "longhorn" });
  let readings = 0;
  rewriteApi(/v1beta2\/volumes/, ({ items }) => {
    // The comparisons with the baseline follow the gate's readings.
    if (sim.cluster.baseline || sim.history().includes("> drain")) return { items };
    return {
      items: ++readings === 2 ? [{ ...items[0], status: { robustness: "degraded" } }] : items,
    };
  });
  await expectSuccess(sim, sim.reboot("w1"));
  // The last one is that of the first comparison.
  expect(readings).toBe(5);
});

test("a node is not drained if the last reading of storage gets no answer", async () => {
  const sim = await smallCluster({ workers: 2, storage: "ceph" });
  sim.stack.patch("needsReboot", "w1");
  // With the lease, the node's pods are read for the drain, after the wait for storage.
  sim.after(
    (call) => call.includes("spec.nodeName") && Boolean(sim.cluster.lease?.holders.length),
    () => rewriteApi(/cephclusters/, throwing(noAnswer)),
  );
  expectStopped(await sim.up(), ["storage-degraded"]);
});

test("skipping the peers gate does not excuse a replica's node that goes silent", async () => {
  const sim = await smallCluster({ workers: 2, storage: "longhorn" });
  sim.stack.patch("needsReboot", "w1");
  sim.after("drained w1", () => sim.inject("unreachable", "w2"));
  const allow = advisedSkips(await sim.up());
  sim.heal();
  sim.after("drained w1", () => sim.inject("unreachable", "w2"));
  const run = await sim.up({ allow });
  expectFailed(run, ["no-answer", { waitedFor: "the nodes that hold replicas" }]);
  expect(run.changes).not.toContain("reboot w1");
});

test("a storage timeout names the cordoned nodes before it offers a name", async () => {
  const sim = await smallCluster({ workers: 2, storage: "longhorn" });
  sim.stack.patch("needsReboot", "w1", "w2");
  sim.after("reboot w1", () => sim.kill());
  await sim.up();
  sim.wait(300);
  sim.stack.node("w1").paused = true;
  expect(actionsOf(await sim.up())).toEqual(["uncordon", "go-back", "fix", "allow"]);
});

test("a revert waits for a rebuild, because it is unknown which nodes that needs", async () => {
  const sim = await smallCluster({ workers: 2, storage: "longhorn" });
  sim.cluster.storage.rebuildSeconds = 900;
  sim.stack.talosVersion = "v1.14.2";
  sim.after("applyConfig w1", () => sim.kill());
  await sim.up();

  const node = declaredNode(sim, "c1");
  const revert: RolloutChange = {
    kind: "upgrade",
    hostnames: ["c1"],
    replaced: [imageIdOf(node)],
    set: [imageIdOf({ ...node, talosVersion: "v1.14.1" })],
    batch: { id: "revert", runId: "revert" },
    disrupts: true,
  };
  expect(await answerOf(sim, (context) => isStorageHealthy(context, node, revert))).toBe(false);
});
