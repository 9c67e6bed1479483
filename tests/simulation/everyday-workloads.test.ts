/**
 * Upgrades under ordinary workloads. Each completes in one run, or stops before the first change
 * with all that the user must decide. The exceptions are faults that only a reboot reveals.
 */

import { describe, expect, test } from "vitest";
import {
  declareUpgrade,
  expectOneDecision,
  expectOneRun,
  expectStopAtOnce,
  ordinaryCluster,
  trackOutage,
} from "./everyday.ts";
import { converge, previewText, rewriteApi } from "./helpers.ts";
import type { Machine } from "./model/machine.ts";
import type { AppOptions } from "./model/workloads.ts";
import { actionsOf, lastingNamesOf, oneRunNamesOf } from "./stops.ts";
import type { RunResult } from "./user.ts";

const nodes = ["c1", "c2", "c3"];
const single = { minAvailable: 1 };
const upgradedIn = ({ changes }: RunResult) =>
  changes.flatMap((change) => /^upgrade (\w+)/.exec(change)?.[1] ?? []);
const deletedIn = ({ changes }: RunResult) =>
  changes.flatMap((change) => /^delete (\S+)/.exec(change)?.[1] ?? []);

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
    expect(run.error).toMatch(/apps\/prometheus.*more time.*nodeTimeout/s);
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
    expect(log.join("\n")).toMatch(/warning: worse than before.*apps\/nfs-driver lacks 3 of 3/);
  });
});

test("an update that is Ready for a minute, and then crashes, only gets a warning", async () => {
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
  const { log } = await expectOneRun(sim);
  expect(log.join("\n")).toMatch(/warning: worse than before.*apps\/feed/);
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
    expect(run.nextSteps).not.toContainEqual({ action: "wait", limit: "phoebe:nodeTimeout" });
    expect(oneRunNamesOf(run)).toEqual(["deployment/apps/redis=1"]);
    await converge(sim, { allow: oneRunNamesOf(run) });
  });
});

describe("disruption budgets", () => {
  test("of single replicas on three nodes are named at once, and need one line each", async () => {
    const { sim, workloads } = await ordinaryCluster();
    for (const node of nodes)
      workloads.add("Deployment", `on-${node}`, { on: [node], budget: single });
    await expectOneDecision(sim, ...nodes.map((node) => `budget/apps/on-${node}`));
  });

  test("that have room need nothing, and are kept", async () => {
    const { sim, workloads } = await ordinaryCluster();
    const options = { replicas: 4, startSeconds: 200, budget: { maxUnavailable: 1 } };
    const outage = trackOutage(sim, workloads.add("Deployment", "api", options));
    await expectOneRun(sim);
    expect(outage()).toBe(1);
  });

  test("that let slow pods go one by one are waited for, beyond the drain timeout", async () => {
    const { sim, workloads } = await ordinaryCluster();
    const on = ["c1", "c1", "c1"];
    const options = { replicas: 3, on, startSeconds: 240, budget: { maxUnavailable: 1 } };
    const outage = trackOutage(sim, workloads.add("Deployment", "api", options));
    await expectOneRun(sim);
    expect(outage()).toBe(1);
  });

  test("that close because an evicted pod does not start elsewhere stop the drain", async () => {
    const { sim, workloads } = await ordinaryCluster();
    const failsOn = ({ hostname }: Machine) => hostname !== "c1";
    workloads.add("Deployment", "api", { replicas: 2, on: ["c1", "c1"], failsOn, budget: single });
    declareUpgrade(sim);
    const run = await sim.up();
    expect([lastingNamesOf(run), upgradedIn(run)]).toEqual([["budget/apps/api"], []]);
    expect(run.seconds).toBeLessThan(700);
  });

  test("that are closed only while a pod starts need nothing", async () => {
    const { sim, workloads } = await ordinaryCluster();
    const options = { replicas: 2, on: ["c1", "c2"], startSeconds: 240, budget: single };
    const api = workloads.add("Deployment", "api", options);
    declareUpgrade(sim);
    for (const pod of workloads.podsOf(api).slice(1)) workloads.delete(pod);
    await converge(sim);
  });

  test("that a broken replica keeps closed are named at once", async () => {
    const { sim, workloads } = await ordinaryCluster();
    const api = workloads.add("Deployment", "api", { replicas: 1, on: ["c3"], budget: single });
    Object.assign(api, { replicas: 2, working: 1 });
    await expectOneDecision(sim, "budget/apps/api");
  });

  test("are not opened by the name of another", async () => {
    const { sim, workloads } = await ordinaryCluster({ stack: { allow: ["budget/apps/plex"] } });
    workloads.add("Deployment", "plex", { on: ["c1"], budget: single });
    workloads.add("Deployment", "plex-db", { on: ["c1"], budget: single });
    await expectOneDecision(sim, "budget/apps/plex-db");
  });

  test("do not stop an edit that drains nothing", async () => {
    const { sim, workloads } = await ordinaryCluster();
    workloads.add("Deployment", "plex", { on: ["c1"], budget: single });
    sim.stack.patch("kubelet");
    await converge(sim);
  });

  test("on a node that does not reboot stop nothing", async () => {
    const { sim, workloads } = await ordinaryCluster();
    workloads.add("Deployment", "plex", { on: ["c3"], budget: single });
    sim.stack.patch("needsReboot", "c1");
    await converge(sim);
  });
});

describe("a pod without a controller", () => {
  test("is named before the first node, and its name deletes only that pod", async () => {
    const { sim, workloads } = await ordinaryCluster();
    // A shell ignores SIGTERM, and so takes its whole grace period.
    workloads.add("Pod", "debug", { on: ["c2"], stopSeconds: 30 });
    const run = await expectOneDecision(sim, "pod/apps/debug");
    expect(deletedIn(run)).toEqual(["debug"]);
    expect(run.changes).toContain("drain c2");
  });

  test("that appears during the run stops its node, and is not deleted", async () => {
    const { sim, workloads } = await ordinaryCluster();
    sim.after("upgrade c1", () => workloads.add("Pod", "debug", { on: ["c3"] }));
    declareUpgrade(sim);
    const run = await sim.up();
    expect(lastingNamesOf(run)).toEqual(["pod/apps/debug"]);
    expect([upgradedIn(run), sim.isCordoned("c3")]).toEqual([["c1", "c2"], false]);
  });
});

test("stops of different kinds are all named at once", async () => {
  const { sim, workloads, storage } = await ordinaryCluster({ storage: "ceph" });
  storage.undersized = { objects: 0, degradedPgs: 0, pgs: 1 };
  workloads.add("Pod", "debug", { on: ["c2"] });
  workloads.add("Deployment", "plex", { on: ["c3"], budget: single });
  const pool = "ceph/storage/rook-ceph/PG_DEGRADED=1";
  await expectOneDecision(sim, pool, "pod/apps/debug", "budget/apps/plex");
});

describe("the only worker", () => {
  const taint = "node-role.kubernetes.io/control-plane";

  async function withOneWorker() {
    const cluster = await ordinaryCluster({ workers: 1 });
    const spec = { taints: [{ key: taint, effect: "NoSchedule" }] };
    for (const node of nodes) cluster.sim.cluster.patchNode(node, { spec });
    return cluster;
  }

  test("loses the pods that can move within their budget, and keeps the others", async () => {
    const { sim, workloads } = await withOneWorker();
    const tolerates = [taint];
    const on = ["w1", "w1"];
    const options = { replicas: 2, on, tolerates, budget: single, startSeconds: 60 };
    const outage = trackOutage(sim, workloads.add("Deployment", "dns", options));
    workloads.add("Deployment", "plex", { on: ["w1"], budget: single });
    workloads.add("StatefulSet", "loki", { on: ["w1"], tolerates, pinnedBy: "volume" });
    workloads.add("Deployment", "zigbee", { on: ["w1"], tolerates, pinnedBy: "nodeSelector" });
    sim.stack.patch("needsReboot", "w1");

    const preview = await previewText(sim);
    for (const name of ["plex", "loki", "zigbee"]) expect(preview).toContain(name);
    expect(preview).not.toContain("dns");
    const { changes } = await converge(sim);
    expect(changes.filter((change) => /^(evict|delete)/.test(change))).toEqual([
      "evict dns",
      "evict dns",
    ]);
    expect(outage()).toBe(1);
  });

  test("stops at once for the budget of a single pod that can move", async () => {
    const { sim, workloads } = await withOneWorker();
    workloads.add("Deployment", "dns", { on: ["w1"], tolerates: [taint], budget: single });
    await expectStopAtOnce(sim, "budget/apps/dns");
  });
});

test("the warning about pods that cannot move names each workload once, and no pod", async () => {
  const { sim, workloads } = await ordinaryCluster({ controlPlane: 1, workers: 2 });
  workloads.add("Deployment", "web", { replicas: 2, on: ["w2", "w2"], pinnedBy: "nodeSelector" });
  workloads.add("StatefulSet", "db", { on: ["w2"], pinnedBy: "nodeSelector" });
  sim.cluster.patchNode("w2", { spec: { unschedulable: true } });
  declareUpgrade(sim);
  expect(await previewText(sim)).toMatch(/w2: .* go down with the node.*: web, db in apps\.$/m);
});

test("a paused node that is switched off is no room for the pods of a budget", async () => {
  const { sim, workloads } = await ordinaryCluster({ controlPlane: 1, workers: 1 });
  workloads.add("Deployment", "coredns", { replicas: 2, on: ["c1", "c1"], budget: single });
  sim.inject("powerOff", "w1");
  sim.stack.node("w1").paused = true;
  declareUpgrade(sim);
  expect(await previewText(sim)).toMatch(/go down with the node.*coredns/);
  expect(upgradedIn(await converge(sim))).toEqual(["c1"]);
});

describe("a node that is cordoned on purpose", () => {
  test("stays cordoned, and keeps the pod that can run nowhere else", async () => {
    const { sim, workloads } = await ordinaryCluster({ workers: 2 });
    const zigbee = workloads.add("Deployment", "zigbee", { on: ["w2"], pinnedBy: "nodeSelector" });
    workloads.add("Deployment", "plex", { on: ["w2"] });
    sim.cordonByHand("w2");
    await expectOneRun(sim);
    expect([sim.isCordoned("w2"), workloads.readyCountOf(zigbee)]).toEqual([true, 1]);
  });
});

describe("what operators run", () => {
  // Zalando's operator moves the master once its node is cordoned. Its budget is never open.
  test("a Patroni master is handed over, and not deleted", async () => {
    const { sim, workloads } = await ordinaryCluster();
    const labels = { application: "spilo", "spilo-role": "master" };
    workloads.add("StatefulSet", "postgres", {
      replicas: 2,
      on: ["c1", "c2"],
      startSeconds: 60,
      leader: { index: 0, labels },
      budget: { name: "postgres-pdb", selector: labels, ...single },
    });
    await expectOneRun(sim);
  });

  // KubeVirt refuses the eviction, and starts a live migration.
  test("a virtual machine migrates, and is not deleted", async () => {
    const { sim, workloads } = await ordinaryCluster();
    const selector = { "kubevirt.io/created-by": "0a1b" };
    const vm = workloads.add("VirtualMachineInstance", "virt-launcher-router", {
      on: ["c1"],
      labels: { "kubevirt.io": "virt-launcher", ...selector },
      startSeconds: 90,
      migrationSeconds: 60,
      budget: {
        name: "kubevirt-disruption-budget-x7k2p",
        selector,
        owner: "VirtualMachineInstance",
        ...single,
      },
    });
    const outage = trackOutage(sim, vm);
    await expectOneRun(sim);
    expect(outage()).toBe(0);
  });

  // Rook opens the budgets of Ceph's daemons. This one is the user's.
  test("a budget of Rook's CSI driver that is never open is named at once", async () => {
    const { sim, workloads } = await ordinaryCluster({ storage: "ceph" });
    const selector = { app: "rook-ceph.rbd.csi.ceph.com-ctrlplugin" };
    const budget = { selector, minAvailable: 2 };
    workloads.add("Deployment", "ctrlplugin", { replicas: 2, labels: selector, budget });
    await expectOneDecision(sim, "budget/apps/ctrlplugin");
  });

  // ECK closes its budget while the cluster is yellow. Only a drain shows that it stays closed.
  test("a budget that its operator never opens is a warning, and then needs one line", async () => {
    const { sim, workloads } = await ordinaryCluster();
    const budget = { name: "logs-es-default", owner: "Elasticsearch", minAvailable: 2 };
    workloads.add("StatefulSet", "logs", { replicas: 2, on: ["c2", "c3"], budget });
    declareUpgrade(sim);
    expect(await previewText(sim)).toContain("budget/apps/logs-es-default");
    sim.stack.allow = lastingNamesOf(await sim.up());
    await converge(sim);
    await expectOneRun(sim);
  });

  // Woodpecker runs each step of a pipeline as a pod without a controller.
  test("a CI step that ends within minutes is waited for", async () => {
    const { sim, workloads } = await ordinaryCluster();
    declareUpgrade(sim);
    const step = workloads.add("Pod", "wp-01jd3", { on: ["c2"], restartPolicy: "Never" });
    sim.later(120, () => Object.assign(step, { replicas: 0 }));
    await converge(sim);
  });

  async function upgradeWithStepOf(seconds: number) {
    const { sim, workloads } = await ordinaryCluster();
    sim.after("upgrade c1", () => {
      const step = workloads.add("Pod", "wp-7kq2m", { on: ["c2"], restartPolicy: "Never" });
      sim.cluster.scheduler.after(seconds, () => Object.assign(step, { replicas: 0 }));
    });
    declareUpgrade(sim);
    return { sim, run: await sim.up() };
  }

  test("a CI step that starts during the run is waited for by its node's drain", async () => {
    const { run } = await upgradeWithStepOf(540);
    expect([run.error, deletedIn(run)]).toEqual(["", []]);
  });

  test("a CI step that outlasts that wait stops its node, and is not deleted", async () => {
    const { sim, run } = await upgradeWithStepOf(7200);
    expect([lastingNamesOf(run), deletedIn(run)]).toEqual([["pod/apps/wp-7kq2m"], []]);
    expect([actionsOf(run)[0], sim.isCordoned("c2")]).toEqual(["wait", false]);
  });
});
