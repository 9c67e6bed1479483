/** Tests the `drain` gate: which pods are evicted, deleted or kept, and what stops a drain. */
import { describe, expect, test } from "vitest";
import { backupCheck } from "../model/addons.ts";
import type { Machine } from "../model/machine.ts";
import type { Simulation } from "../simulation.ts";
import {
  declareUpgrade,
  expectOneDecision,
  expectOneRun,
  expectStopAtOnce,
  ordinaryCluster,
  trackOutage,
} from "../support/everyday.ts";
import {
  converge,
  disruptionsOf,
  previewText,
  rewriteApi,
  smallCluster,
} from "../support/helpers.ts";
import { actionsOf, lastingNamesOf } from "../support/stops.ts";
import type { RunResult } from "../support/user.ts";

const nodes = ["c1", "c2", "c3"];
const single = { minAvailable: 1 };
const upgradedIn = ({ changes }: RunResult) =>
  changes.flatMap((change) => /^upgrade (\w+)/.exec(change)?.[1] ?? []);
const deletedIn = ({ changes }: RunResult) =>
  changes.flatMap((change) => /^delete (\S+)/.exec(change)?.[1] ?? []);

const taints = (effect: string) => ({ spec: { taints: [{ key: "dedicated", effect }] } });

test.each([
  ["only prefers to take no pods", "PreferNoSchedule", ["c1"]],
  ["has the same taint", "NoSchedule", ["c1", "w1"]],
])("a node is drained if the only other one %s", async (_, effect, tainted) => {
  const sim = await smallCluster();
  for (const hostname of tainted) sim.cluster.patchNode(hostname, taints(effect));
  expect(disruptionsOf(await sim.reboot("w1"))).toEqual(["drain w1", "reboot w1"]);
});

test("a node is drained if the only other one has a cordon that phoebe will remove", async () => {
  const sim = await smallCluster({ workers: 2 });
  sim.after("drain w2", () => sim.kill());
  await sim.reboot("w2");
  sim.stack.node("w2").paused = true;
  sim.cordonByHand("c1");
  expect(disruptionsOf(await sim.reboot("w1"))).toEqual(["drain w1", "reboot w1"]);
});

test("a drain logs the PodDisruptionBudgets that block it, except those of storage", async () => {
  const sim = await smallCluster();
  sim.user.looksForStops = false;
  const labels = { app: "web", "cnpg.io/cluster": "pg", "cnpg.io/instanceRole": "primary" };
  const budget = (name: string, matchLabels?: object) => ({
    metadata: { name, namespace: "ns" },
    spec: { selector: matchLabels && { matchLabels } },
    status: { disruptionsAllowed: 0, currentHealthy: 0, desiredHealthy: 1 },
  });
  const items = [
    budget("web", { app: "web" }),
    budget("other", { app: "other" }),
    budget("pg", labels),
    budget("none"),
  ];
  // A budget counts as CloudNativePG's only in the namespace of a database.
  sim.cluster.storage.addDatabase("pg", []);
  rewriteApi(/cnpg.*clusters/, () => ({
    items: [{ metadata: { name: "pg", namespace: "ns" }, spec: { instances: 0 } }],
  }));
  rewriteApi(/budgets/, () => ({ items }));
  const metadata = { namespace: "ns", labels, ownerReferences: [{ controller: true }] };
  rewriteApi(/nodeName%3Dw1/, () => ({ items: [{ metadata, status: {} }] }));
  sim.stack.patch("needsReboot", "w1");
  expect((await converge(sim)).log.join().match(/(?<=PodDisruptionBudget )\S+/g)).toEqual([
    "ns/web",
  ]);
});

describe("while a drain is planned", () => {
  /** Runs `action` when the step lists the pods that it has to evict from w1. */
  async function planningDrain(action: (sim: Simulation) => void) {
    const stack = { healthChecks: [backupCheck] };
    const sim = await smallCluster({ workers: 2, storage: "longhorn", stack });
    // The rollout begins at c1.
    sim.stack.patch("label", "c1");
    sim.stack.patch("needsReboot", "w1");
    sim.before(
      (call) => sim.cluster.baseline !== undefined && call.includes("nodeName%3Dw1"),
      () => action(sim),
    );
    return sim;
  }

  test("a peer's reboot sends the step back to the storage gate", async () => {
    const sim = await planningDrain((each) => each.powerCycle("c1"));
    expect(disruptionsOf(await converge(sim))).toEqual(["drain w1", "reboot w1"]);
  });

  test.each<[string, RegExp, (sim: Simulation) => unknown]>([
    ["a replica that fails", /Longhorn/, (sim) => sim.inject("replicaFailed", "w2")],
    ["a backup that starts", /Backup/, (sim) => sim.inject("backupRunning")],
    ["a pod that breaks", /apps\/agent/, (sim) => sim.drift("w2", "breakPodsLive")],
  ])("%s during a wait for the API prevents it", async (_, reason, fail) => {
    const sim = await planningDrain((each) => {
      each.injectFor(60, "apiUnreachable");
      fail(each);
    });
    const run = await sim.up();
    expect(run.error).toMatch(reason);
    expect(disruptionsOf(run)).toEqual([]);
  });
});

describe("disruption budgets", () => {
  test("of single replicas on three nodes are named at once, and need one line each", async () => {
    const { sim, workloads } = await ordinaryCluster();
    for (const node of nodes)
      workloads.add("Deployment", `on-${node}`, { on: [node], budget: single });
    await expectOneDecision(sim, ...nodes.map((node) => `pdb/apps/on-${node}`));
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
    expect([lastingNamesOf(run), upgradedIn(run)]).toEqual([["pdb/apps/api"], []]);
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
    await expectOneDecision(sim, "pdb/apps/api");
  });

  test("are not opened by the name of another", async () => {
    const { sim, workloads } = await ordinaryCluster({ stack: { allow: ["pdb/apps/plex"] } });
    workloads.add("Deployment", "plex", { on: ["c1"], budget: single });
    workloads.add("Deployment", "plex-db", { on: ["c1"], budget: single });
    await expectOneDecision(sim, "pdb/apps/plex-db");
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
    await expectStopAtOnce(sim, "pdb/apps/dns");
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
    await expectOneDecision(sim, "pdb/apps/ctrlplugin");
  });

  // ECK closes its budget while the cluster is yellow. Only a drain shows that it stays closed.
  test("a budget that its operator never opens is a warning, and then needs one line", async () => {
    const { sim, workloads } = await ordinaryCluster();
    const budget = { name: "logs-es-default", owner: "Elasticsearch", minAvailable: 2 };
    workloads.add("StatefulSet", "logs", { replicas: 2, on: ["c2", "c3"], budget });
    declareUpgrade(sim);
    expect(await previewText(sim)).toContain("pdb/apps/logs-es-default");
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
