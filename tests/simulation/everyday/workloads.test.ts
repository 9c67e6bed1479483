/**
 * Upgrades under ordinary workloads. Each completes in one run, or stops before the first change
 * with all that the user must decide. The exceptions are faults that only a reboot reveals.
 */
import { describe, expect, test } from "vitest";
import type { Machine } from "../model/machine.ts";
import type { AppOptions } from "../model/workloads.ts";
import {
  declareUpgrade,
  expectOneDecision,
  expectOneRun,
  ordinaryCluster,
} from "../support/everyday.ts";
import { converge, expectFailed, rewriteApi } from "../support/helpers.ts";
import { actionsOf, lastingNamesOf, oneRunNamesOf } from "../support/stops.ts";
import type { RunResult } from "../support/user.ts";

const nodes = ["c1", "c2", "c3"];
const single = { minAvailable: 1 };
const upgradedIn = ({ changes }: RunResult) =>
  changes.flatMap((change) => /^upgrade (\w+)/.exec(change)?.[1] ?? []);

describe("an upgrade needs one run with", () => {
  test.each<[string, string, AppOptions]>([
    ["an app that is back after 3 minutes", "Deployment", { on: ["c1"], startSeconds: 180 }],
    ["an app that is back after 8 minutes", "Deployment", { on: ["c1"], startSeconds: 480 }],
    ["a pod that is pending until its node returns", "Deployment", { replicas: 3, spreads: true }],
    [
      "pods that need their node's USB device",
      "Deployment",
      { replicas: 3, on: nodes, pinnedBy: "nodeSelector", startSeconds: 60 },
    ],
    ["a Job that fails", "Job", { failsOn: () => true }],
    ["the pods of another controller", "Rollout", { replicas: 2 }],
    ["a DaemonSet that selects no node", "DaemonSet", { on: [] }],
    ["a DaemonSet that fails on one node", "DaemonSet", { failsOn: (m) => m.hostname === "c2" }],
    ["an app in a crash loop", "Deployment", { working: "crash-looping" }],
  ])("%s", async (_, kind, options) => {
    const { sim, workloads } = await ordinaryCluster();
    workloads.add(kind, "app", options);
    await expectOneRun(sim);
  });

  test("an autoscaler that takes apps to zero and back", async () => {
    const { sim, workloads } = await ordinaryCluster();
    const warm = workloads.add("Deployment", "warm");
    const cold = workloads.add("Deployment", "cold", { replicas: 0, startSeconds: 300 });
    sim.onEveryCall(() => {
      warm.replicas = Math.floor(sim.cluster.scheduler.now / 200) % 2;
      cold.replicas = 1 - warm.replicas;
    });
    await expectOneRun(sim);
  });

  test("a descheduler and a reloader that keep restarting some of 40 apps", async () => {
    const { sim, workloads } = await ordinaryCluster();
    const apps = Array.from({ length: 40 }, (_, index) =>
      workloads.add("Deployment", `app-${index}`, { startSeconds: 20 + ((index * 37) % 160) }),
    );
    let round = 0;
    const disturb = () => {
      const [updated, ...evicted] = apps.filter((_, index) => index % 10 === round % 10);
      for (const pod of evicted.flatMap((app) => workloads.podsOf(app))) workloads.evict(pod);
      if (updated) updated.version++;
      round++;
      sim.cluster.scheduler.after(300, disturb);
    };
    disturb();
    await expectOneRun(sim);
  });

  test("a metrics API that comes and goes", async () => {
    const { sim } = await ordinaryCluster();
    rewriteApi(/apiservices/, () => {
      const status = sim.cluster.scheduler.now % 120 < 70 ? "True" : "False";
      const metadata = { name: "v1beta1.metrics.k8s.io", uid: "metrics" };
      const conditions = [{ type: "Available", status }];
      return { items: [{ metadata, spec: { service: {} }, status: { conditions } }] };
    });
    await expectOneRun(sim);
  });

  test("a single node, whose apps have budgets and take 6 minutes to start", async () => {
    const { sim, workloads } = await ordinaryCluster({ controlPlane: 1 });
    workloads.add("Deployment", "nextcloud", { startSeconds: 360, budget: single });
    await expectOneRun(sim);
  });
});

describe("an app that needs 12 minutes to start", () => {
  async function withSlowApp(nodeTimeoutSeconds = 600) {
    const { sim, workloads } = await ordinaryCluster({ stack: { nodeTimeoutSeconds } });
    workloads.add("StatefulSet", "prometheus", {
      on: ["c1"],
      pinnedBy: "volume",
      startSeconds: 720,
    });
    return sim;
  }

  test("is given more time, and the next run completes", async () => {
    const sim = await withSlowApp();
    declareUpgrade(sim);
    const run = await sim.up();
    expectFailed(run, [
      "halted",
      { fact: "apps/prometheus", advice: { action: "wait", limit: "phoebe:nodeTimeout" } },
    ]);
    expect(actionsOf(run)[0]).toBe("wait");
    await converge(sim);
  });

  test("needs one run with a longer timeout", async () => {
    await expectOneRun(await withSlowApp(1800));
  });
});

describe("a label that returns 13 minutes after each boot", () => {
  async function withLateLabel(seconds = 780) {
    const { sim, workloads } = await ordinaryCluster();
    const hasDevice = ({ bootedAt }: Machine) => sim.cluster.scheduler.now - bootedAt > seconds;
    sim.wait(seconds);
    workloads.add("DaemonSet", "tpu-plugin", { hasDevice });
    declareUpgrade(sim);
    return { sim, workloads, hasDevice };
  }

  test("is given more time, and the next run gets further", async () => {
    const { sim } = await withLateLabel();
    expect(actionsOf(await sim.up()).slice(0, 2)).toEqual(["wait", "go-back"]);
    expect(upgradedIn(await sim.up())).toEqual(["c2"]);
  });

  test("is given more time beside an app that waits for the device", async () => {
    const { sim, workloads, hasDevice } = await withLateLabel();
    workloads.add("Deployment", "frigate", { on: ["c1"], pinnedBy: "volume", hasDevice });
    sim.wait(600);
    expect(actionsOf(await sim.up())[0]).toBe("wait");
  });

  test("is given more time only once, if it stays away", async () => {
    const { sim } = await withLateLabel(86_400);
    await sim.up();
    expect(actionsOf(await sim.up())[0]).toBe("go-back");
  });
});

describe("a driver that the upgrade breaks, and whose pods all restarted before the run", () => {
  async function upgradeAfterRestart(secondsAgo: number) {
    const { sim, workloads } = await ordinaryCluster();
    const failsOn = ({ image }: Machine) => image.talosVersion === "v1.14.2";
    const driver = workloads.add("DaemonSet", "nfs-driver", { failsOn });
    declareUpgrade(sim);
    const { machines, scheduler } = sim.cluster;
    for (const machine of machines) driver.crashedAt.set(machine, scheduler.now - secondsAgo);
    return sim.up();
  }

  test("halts at the first node if they have run for minutes since", async () => {
    const run = await upgradeAfterRestart(180);
    expect([upgradedIn(run), actionsOf(run)[0]]).toEqual([["c1"], "go-back"]);
  });

  test("is warned of if they had only just restarted", async () => {
    const { outcome, log } = await upgradeAfterRestart(5);
    expect(outcome).toBe("succeeded");
    expect(log.join("\n")).toMatch(
      /warning: after this rollout.*apps\/nfs-driver has 3 of 3 pods unavailable/,
    );
  });
});

test("an update that is Ready for a minute, and then crashes on a changed node, halts without blame", async () => {
  const { sim, workloads } = await ordinaryCluster();
  const feed = workloads.add("Deployment", "feed", { on: ["c1"], pinnedBy: "nodeSelector" });
  // The update arrives just before the comparison that precedes c2.
  sim.after("upgrade c1", () => {
    const update = () => {
      if (sim.isCordoned("c1")) return sim.later(1, update);
      Object.assign(feed, { version: 2, startSeconds: 0 });
      feed.crashes = { afterSeconds: 55, on: () => true };
      workloads.reconcile();
    };
    update();
  });
  declareUpgrade(sim);
  expectFailed(await sim.up(), ["halted", /apps\/feed.*the cause may be that update/]);
});

describe("a fault that only a reboot reveals", () => {
  async function withVault(replicas: number) {
    const { sim, workloads } = await ordinaryCluster();
    const unsealedAt = sim.cluster.scheduler.now;
    const on = nodes.slice(0, replicas);
    const options = { replicas, on, pinnedBy: "volume", unsealedAt } as const;
    const vault = workloads.add("StatefulSet", "vault", options);
    declareUpgrade(sim);
    return { sim, vault, halt: await sim.up() };
  }

  test("halts at the first of three sealed pods, and with its name at the second", async () => {
    const { sim, vault, halt } = await withVault(3);
    expect(upgradedIn(halt)).toEqual(["c1"]);
    expect(oneRunNamesOf(halt)).toEqual(["statefulset/apps/vault=1"]);

    const next = await sim.up({ allow: oneRunNamesOf(halt) });
    expect(upgradedIn(next)).toEqual(["c2"]);
    expect(oneRunNamesOf(next)).toEqual(["statefulset/apps/vault=2"]);
    expect(sim.cluster.workloads.readyCountOf(vault)).toBe(1);
  });

  test("is not called starting for ever", async () => {
    const { sim } = await withVault(1);
    expect(actionsOf(await sim.up())[0]).not.toBe("wait");
  });

  test("does not stop the next upgrade once its name is in the stack file", async () => {
    const { sim, vault, halt } = await withVault(1);
    sim.stack.allow = lastingNamesOf(halt);
    await converge(sim);
    vault.unsealedAt = sim.cluster.scheduler.now;
    await expectOneRun(sim);
  });

  test("names an app whose image only its old node had", async () => {
    const { sim, workloads } = await ordinaryCluster();
    const failsOn = ({ hostname }: Machine) => hostname !== "c1";
    workloads.add("Deployment", "redis", { on: ["c1"], failsOn });
    declareUpgrade(sim);
    const run = await sim.up();
    expect(run.remedies).not.toContainEqual({ action: "wait", limit: "phoebe:nodeTimeout" });
    expect(oneRunNamesOf(run)).toEqual(["deployment/apps/redis=1"]);
    await converge(sim, { allow: oneRunNamesOf(run) });
  });
});

test("stops of different kinds are all named at once", async () => {
  const { sim, workloads, storage } = await ordinaryCluster({ storage: "longhorn" });
  storage.unschedulable.set("library", 1);
  workloads.add("Pod", "debug", { on: ["c2"] });
  workloads.add("Deployment", "plex", { on: ["c3"], budget: single });
  await expectOneDecision(sim, "longhorn/apps/library=1", "pod/apps/debug", "pdb/apps/plex");
});
