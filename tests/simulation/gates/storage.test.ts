/** Tests the `storage` gate: which states of replicated storage let a node go down. */
import { describe, expect, test } from "vitest";
import { readHealthyStorage } from "../../../lib/rollout/gates/storage.ts";
import type { RolloutChange } from "../../../lib/rollout/model/baseline.ts";
import { imageIdOf } from "../../../lib/rollout/model/node-state.ts";
import { ApiError } from "../../../lib/util/errors.ts";
import type { Json } from "../model/machine-config.ts";
import { noAnswer } from "../model/process.ts";
import { timestamp } from "../model/storage.ts";
import { answerOf, declaredNode } from "../support/decisions.ts";
import { expectOneRun, ordinaryCluster } from "../support/everyday.ts";
import {
  advisedSkips,
  converge,
  disruptionsOf,
  expectFailed,
  expectStopped,
  previewText,
  rewriteApi,
  rewriteNode,
  smallCluster,
  throwing,
} from "../support/helpers.ts";
import { actionsOf } from "../support/stops.ts";
import type { RunResult } from "../support/user.ts";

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

  test("an HTTP 429 on the storage check is retried", async () => {
    const sim = await pendingReboot("longhorn");
    let failures = 0;
    rewriteApi(/v1beta2\/volumes/, (answer) => {
      if (sim.cluster.lease?.holders.length && failures++ === 0)
        throw new ApiError(429, "slow down");
      return answer;
    });
    expect((await converge(sim)).log.join()).toMatch(/waiting for healthy storage: .*slow down/);
  });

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

  test.each(["MGR_MODULE_ERROR", "AUTH_INSECURE_SERVICE_KEY_TYPE", "OSD_OUT_OF_ORDER_FULL"])(
    "reports Ceph's error %s, and goes on",
    async (check) => {
      const { error, log } = await upgradeWithCeph(cephError(check));
      expect(error).toBe("");
      expect(log.join()).toContain(`Ceph: ${check}`);
    },
  );

  test("stops at an error about data, and offers its name only for one run", async () => {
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

  test("offers no override for degraded data after a dead OSD is marked out", async () => {
    const details = { PG_DEGRADED: { message: "3 pgs degraded, 8 pgs undersized" } };
    const run = await upgradeWithCeph((status) => ({ ...status, details }));
    expectStopped(run, ["preflight", { instruction: "Replace any lost OSD" }]);
    expect(run.error).not.toContain("PG_DEGRADED");
  });
});

describe("healthy storage", () => {
  const waitsIn = ({ log }: RunResult) =>
    log.filter((line) => /checking once more|waiting for healthy storage/.test(line));

  test.each(["longhorn", "ceph"] as const)(
    "is not waited for on a quiet cluster: %s",
    async (storage) => {
      const { sim } = await ordinaryCluster({ storage });
      sim.wait(600);
      sim.stack.patch("needsReboot", "c1");
      expect(waitsIn(await converge(sim))).toEqual([]);
    },
  );

  test("is not read again if a node's verification has outlasted the status's lag", async () => {
    const { sim, storage } = await ordinaryCluster();
    storage.addDatabase("pg", ["c1", "c2"]).startSeconds = 1;
    expect(waitsIn(await expectOneRun(sim))).toEqual([]);
  });

  /** Makes c2 report that it has become Ready at this time. */
  function claimReadyAt(lastTransitionTime: string | undefined) {
    const conditions = [{ type: "Ready", status: "True", lastTransitionTime }];
    rewriteNode("c2", (node) => ({ ...node, status: { ...node.status, conditions } }));
  }

  test("is read again after a node has returned, and a late problem counts", async () => {
    const { sim } = await ordinaryCluster({ storage: "longhorn" });
    claimReadyAt(timestamp(sim.cluster.scheduler.now));
    sim.later(50, () => sim.inject("replicaFailed", "c2"));
    expectStopped(await sim.reboot("c1"), ["storage-degraded"]);
  });

  test.each(["2100-01-01T00:00:00Z", undefined])(
    "is read once more if a node returned at %s",
    async (time) => {
      const { sim } = await ordinaryCluster({ storage: "longhorn" });
      claimReadyAt(time);
      expect(waitsIn(await sim.reboot("c1"))).toEqual([
        expect.stringContaining("once more in 60 s"),
      ]);
    },
  );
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
  expect(
    await answerOf(sim, (context) =>
      readHealthyStorage(context, { node, change: revert, drains: true }),
    ),
  ).toBeUndefined();
});
