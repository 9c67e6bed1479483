/** Stops whose obvious advice does harm or leads nowhere, and runs that must not be silent. */
import { describe, expect, test } from "vitest";
import { runbook } from "../../../lib/rollout/stop/catalog.ts";
import { backupCheck } from "../model/addons.ts";
import type { Machine } from "../model/machine.ts";
import { brokenReleases } from "../model/machine-config.ts";
import type { AppOptions } from "../model/workloads.ts";
import type { Simulation } from "../simulation.ts";
import { declareUpgrade, ordinaryCluster } from "../support/everyday.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  expectSuccess,
  previewText,
  rewriteApi,
  rewriteTalos,
  smallCluster,
} from "../support/helpers.ts";
import { actionsOf, codesOf } from "../support/stops.ts";

test.each([
  ["before the first node", true],
  ["at a node's gate", false],
])("a backup that outlasts its health check %s only needs another run", async (_, looksAhead) => {
  const { sim } = await ordinaryCluster({ stack: { healthChecks: [backupCheck] } });
  sim.user.looksForStops = looksAhead;
  declareUpgrade(sim);
  sim.injectFor(900, "backupRunning");
  const run = await sim.up();
  expect([actionsOf(run)[0], disruptionsOf(run)]).toEqual(["repair", []]);
  sim.wait(900);
  await converge(sim);
});

test("after a reboot has lost a data disk, allowing that comes last, with its risk", async () => {
  const { sim } = await ordinaryCluster();
  for (const { hostname } of sim.stack.nodes) sim.inject("losesDiskOnReboot", hostname);
  declareUpgrade(sim);
  for (const run of [await sim.up(), await sim.up()]) {
    expect(actionsOf(run)).toEqual(["go-back", "fix", "allow"]);
    expectFailed(run, ["verification-failed", { override: "node/c1/disk/" }]);
    expect(run.error).toContain("can make every other node lose that disk too");
  }
  expect(sim.cluster.machines.filter(({ hasDataDisk }) => !hasDataDisk)).toHaveLength(1);
});

test("a registry's outage that outlasts the verification of an upgrade only needs another run", async () => {
  const { sim } = await ordinaryCluster();
  declareUpgrade(sim);
  sim.after("upgrade c1", () => sim.injectFor(900, "pullFails", "c1"));
  const run = await sim.up();
  expect([codesOf(run), actionsOf(run)[0]]).toEqual([["verification-failed"], "repair"]);
  await converge(sim);
});

describe("a halt beside a node that was cordoned on purpose", () => {
  const isUpgraded = ({ image }: Machine) => image.talosVersion === "v1.14.2";

  async function adviceFor(kind: string, options: AppOptions) {
    const { sim, workloads } = await ordinaryCluster({ controlPlane: 1, workers: 1 });
    sim.cordonByHand("w1");
    workloads.add(kind, "app", options);
    declareUpgrade(sim);
    return actionsOf(await sim.up());
  }

  test("does not advise uncordoning for a pod that crashes", async () => {
    expect(await adviceFor("DaemonSet", { failsOn: isUpgraded })).toEqual([
      "go-back",
      "fix",
      "allow",
    ]);
  });

  test("advises uncordoning for a pod that fits on no other node", async () => {
    const hasDevice = (machine: Machine) => machine.hostname === "w1";
    expect(await adviceFor("Deployment", { on: ["w1"], hasDevice })).toContain("uncordon");
  });
});

test("a node that comes back in maintenance mode is power-cycled before it is erased", async () => {
  const { sim } = await ordinaryCluster();
  const machine = sim.machine("c2");
  const { boot } = machine;
  let disk = {};
  // The machine misses its disk at one boot.
  machine.boot = () => {
    const { installed, persisted, etcdData } = machine;
    disk = { installed, persisted, etcdData };
    Object.assign(machine, { boot, installed: undefined, faultedAt: sim.cluster.scheduler.now });
    machine.boot();
  };
  declareUpgrade(sim);

  for (const run of [await sim.up(), await sim.up()]) {
    expect(actionsOf(run)[0]).toBe("check-boot-order");
    expect(actionsOf(run)).toContain("reinstall");
  }
  Object.assign(machine, disk);
  sim.powerCycle("c2");
  sim.wait(120);
  await converge(sim);
});

test.each(["before", "after"])(
  "another node that answers at an address %s a reboot is not advised to be wiped",
  async (when) => {
    const { sim } = await ordinaryCluster();
    const { boots } = sim.machine("c1");
    const isSwapped = () => when === "before" || sim.machine("c1").boots > boots;
    rewriteTalos("hostname", (hostname) => (isSwapped() ? "c3" : hostname));
    const { error } = await sim.reboot("c1");
    expect(error).toContain("is the node c3");
    expect(error).not.toContain("--reset");
  },
);

describe("an etcd member with corrupt data", () => {
  const removal = { action: "remove-node", because: "damaged", hostnames: ["c2"] };

  async function withCorruptMember() {
    const { sim } = await ordinaryCluster();
    const wipeData = sim.inject("etcdDown", "c2");
    sim.wait(900);
    return { sim, wipeData };
  }

  test("is warned of by a run without work, whose way out works", async () => {
    const { sim, wipeData } = await withCorruptMember();
    for (const plan of [await sim.preview(), (await converge(sim)).plan]) {
      expect(plan?.work.actions).toEqual([]);
      expect(plan?.shown.warnings).toMatchObject([
        { remedies: [{ action: "repair" }, removal] },
        { hostnames: ["c2"] },
      ]);
    }

    const entry = sim.stack.node("c2");
    sim.stack.remove("c2");
    await converge(sim);
    await expectSuccess(sim, sim.removeNode("c2", "reset"));
    wipeData();
    sim.wait(120);
    sim.stack.nodes.push(entry);
    await converge(sim);
    expect([sim.cluster.members.length, await previewText(sim)]).toEqual([3, ""]);
  });

  test("is not reinstalled by a higher generation, which the preview says", async () => {
    const { sim } = await withCorruptMember();
    sim.stack.node("c2").generation = 2;
    expect(await previewText(sim)).toContain("does not reinstall a running machine");
    const run = await sim.up();
    expect(run.remedies).toContainEqual(removal);
    expect(run.error).not.toContain("CNI");
  });

  test("stops an upgrade, with the same way out", async () => {
    const { sim } = await withCorruptMember();
    declareUpgrade(sim);
    expect((await sim.up()).remedies).toContainEqual(removal);
  });
});

test("a run without work warns of a worker that is broken, unless it is paused", async () => {
  const { sim } = await ordinaryCluster({ workers: 1 });
  sim.inject("kubeletDown", "w1");
  sim.wait(300);
  expect((await converge(sim)).planText).toMatch(/^Warning: w1: it is broken: .*kubelet/);
  sim.stack.node("w1").paused = true;
  expect(await previewText(sim)).not.toContain("broken");
});

test("a Kubernetes upgrade that is rolled back on its first node names no node as changed", async () => {
  const { sim } = await ordinaryCluster();
  sim.stack.kubernetesVersion = brokenReleases.apiServer;
  expect((await sim.up()).stops).toMatchObject([{ code: "rolled-back", changed: [] }]);
});

test("a drain that times out says what the pods of the budget are waiting for", async () => {
  const { sim, workloads } = await ordinaryCluster();
  const api = workloads.add("Deployment", "api", {
    replicas: 2,
    on: ["c1", "c1"],
    budget: { maxUnavailable: 1 },
  });
  api.startSeconds = 7200;
  sim.wait(8000);
  sim.stack.patch("needsReboot", "c1");
  const run = await sim.up();
  expect([codesOf(run), actionsOf(run)[0]]).toEqual([["drain-blocked"], "wait"]);
  expectFailed(run, [
    "drain-blocked",
    /it waits for the pod apps\/api\S+ on c\d: containers with unready status/,
  ]);
});

describe("a timeout is named by its setting, and raising that setting lets the run finish", () => {
  test("storage that rebuilds slowly", async () => {
    const sim = await smallCluster({ storage: "longhorn", stack: { storageTimeoutSeconds: 300 } });
    // A rebuild takes at least half of this time.
    sim.cluster.storage.rebuildSeconds = 900;
    declareUpgrade(sim);
    expectFailed(await sim.up(), [
      "storage-recovering",
      { advice: { action: "wait", limit: "phoebe:storageTimeout" } },
    ]);
    sim.stack.storageTimeoutSeconds = 1200;
    await converge(sim);
  });

  test("a virtual machine that migrates slowly", async () => {
    const { sim, workloads } = await ordinaryCluster({ stack: { drainTimeoutSeconds: 60 } });
    const selector = { "kubevirt.io/created-by": "router" };
    workloads.add("VirtualMachineInstance", "virt-launcher-router", {
      on: ["c1"],
      labels: { "kubevirt.io": "virt-launcher", ...selector },
      migrationSeconds: 400,
      budget: { name: "router", selector, owner: "VirtualMachineInstance", minAvailable: 1 },
    });
    sim.wait(600);
    declareUpgrade(sim);
    expectFailed(await sim.up(), [
      "drain-blocked",
      { advice: { action: "wait", limit: "phoebe:drainTimeout" } },
    ]);
    sim.stack.drainTimeoutSeconds = 600;
    await converge(sim);
  });
});

describe("the text of every failed wait has its cause and a troubleshooting section", () => {
  const holdLease = (sim: Simulation) => {
    sim.cluster.lease = { object: {}, holders: [], renewedAt: 0 };
    rewriteApi(/leases\/phoebe/, () => ({
      metadata: {
        resourceVersion: sim.cluster.nextId(),
        annotations: { "phoebe.dev/format": "1", "phoebe.dev/operator": "bob" },
      },
      spec: { holderIdentity: "bob/1=w9" },
    }));
  };
  const rebuildForever = (sim: Simulation) => {
    sim.cluster.storage.rebuildSeconds = 1e7;
    const startRebuild = sim.inject("replicaFailed", "w1");
    startRebuild();
  };
  const loseCpu = (sim: Simulation) =>
    sim.cluster.patchNode("c1", { status: { allocatable: { cpu: "0" } } });

  test.each<[string, keyof typeof runbook, (sim: Simulation) => unknown]>([
    ["held by bob", "lease", holdLease],
    ["1 volume is rebuilding", "storage", rebuildForever],
    ["default/app: Cannot evict", "drain", (sim) => sim.inject("drainBlocked", "c1")],
    ["checksum is wrong", "etcd", (sim) => sim.inject("snapshotFails")],
    ["to come back:\n- no answer", "unreachable", (sim) => sim.inject("hangsOnReboot", "c1")],
    ["its previous system", "unhealthy", (sim) => sim.inject("upgradeFallsBack", "c1")],
    [
      "no longer has the resource cpu",
      "unhealthy",
      (sim) => sim.after("upgrade c1", () => loseCpu(sim)),
    ],
    ["Unauthorized", "api", (sim) => sim.after("drained", () => sim.inject("apiUnauthorized"))],
    ["is unreachable", "peers", (sim) => sim.inject("unreachable", "w1")],
  ])("%s", async (cause, section, injectFault) => {
    const sim = await smallCluster({ storage: "longhorn" });
    sim.stack.talosVersion = "v1.14.2";
    sim.user.looksForStops = false;
    injectFault(sim);
    sim.stack.storageTimeoutSeconds = 600;
    const { error, seconds, changes } = await sim.up();
    expect(error).toContain(cause);
    expect(error).toContain(runbook[section]);
    expect(seconds).toBeLessThan(1800);
    expect(changes).not.toContain("drain w1");
  });
});
