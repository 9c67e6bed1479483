/** An exemption from the comparison is as small as its reason, and the run says what it excused. */

import { describe, expect, test } from "vitest";
import type { Machine } from "../model/machine.ts";
import type { App } from "../model/pod.ts";
import type { Simulation } from "../simulation.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  expectStopped,
  expectSuccess,
  rewriteApi,
  smallCluster,
} from "../support/helpers.ts";
import { sampleOf } from "../support/sample.ts";
import type { RunResult } from "../support/user.ts";

const isUpgraded = ({ image }: Machine) => image.talosVersion === "v1.14.2";
const upgradesOf = (run: RunResult) =>
  disruptionsOf(run).filter((change) => change.startsWith("upgrade"));

/** A cluster with three workers, whose stack declares a newer Talos. */
async function beforeUpgrade() {
  const sim = await smallCluster({ workers: 3 });
  sim.stack.talosVersion = "v1.14.2";
  return { sim, workloads: sim.cluster.workloads };
}

/** What the last run printed after its last reboot. */
const closingOutput = (sim: Simulation) =>
  sim
    .history()
    .split(/> upgrade \w+/)
    .at(-1);

describe("a pod that restarted eight minutes before the rollout", () => {
  async function withRestartOnW3() {
    const { sim, workloads } = await beforeUpgrade();
    const csi = workloads.add("DaemonSet", "csi");
    csi.crashedAt.set(sim.machine("w3"), sim.cluster.scheduler.now - 480);
    return { sim, csi };
  }

  test("does not excuse the other pods of its workload", async () => {
    const { sim, csi } = await withRestartOnW3();
    csi.failsOn = isUpgraded;
    const run = await sim.up();
    expectFailed(run, ["halted", "apps/csi"]);
    expect(upgradesOf(run)).toEqual(["upgrade c1"]);
  });

  test("does not excuse another pod of a Deployment", async () => {
    const { sim, workloads } = await beforeUpgrade();
    const api = workloads.add("Deployment", "api", { replicas: 4 });
    api.crashedAt.set(sim.machine("w3"), sim.cluster.scheduler.now - 480);
    api.failsOn = isUpgraded;
    const run = await sim.up();
    expectFailed(run, ["halted", "apps/api"]);
    expect(upgradesOf(run)).not.toContain("upgrade w2");
  });

  test("may fail again without halting the rollout", async () => {
    const { sim, csi } = await withRestartOnW3();
    sim.after("upgrade c1", () => {
      csi.failsOn = ({ hostname }) => hostname === "w3";
    });
    await converge(sim);
  });
});

describe("a workload that is updated during the rollout", () => {
  test("is compared again once its new revision has been healthy", async () => {
    const { sim, workloads } = await beforeUpgrade();
    const csi = workloads.add("DaemonSet", "csi");
    sim.after("upgrade c1", () => csi.version++);
    csi.failsOn = (machine) => !machine.isControlPlane && isUpgraded(machine);
    const run = await sim.up();
    expectFailed(run, ["halted", "apps/csi"]);
    expect(upgradesOf(run)).toEqual(["upgrade c1", "upgrade w1"]);
  });

  test("is compared again once it lacks no more pods than before", async () => {
    const { sim, workloads } = await beforeUpgrade();
    const csi = workloads.add("DaemonSet", "csi");
    sim.after("upgrade c1", () => csi.version++);
    csi.failsOn = (machine) =>
      machine.hostname === "w3" || (!machine.isControlPlane && isUpgraded(machine));
    const run = await sim.up();
    expectFailed(run, ["halted", "apps/csi"]);
    expect(upgradesOf(run)).toEqual(["upgrade c1", "upgrade w1"]);
  });

  async function haltedAndUpdated() {
    const { sim, workloads } = await beforeUpgrade();
    const csi = workloads.add("DaemonSet", "csi");
    csi.failsOn = isUpgraded;
    expectFailed(await sim.up(), ["halted", "apps/csi"]);
    csi.version++;
    return { sim, csi };
  }

  test.each([0, 7200])("does not lift its halt of %i s ago by that", async (seconds) => {
    const { sim } = await haltedAndUpdated();
    sim.wait(seconds);
    expectStopped(await sim.up(), ["halted", "apps/csi"]);
  });

  test("lifts its halt if the update repairs it", async () => {
    const { sim, csi } = await haltedAndUpdated();
    csi.failsOn = () => false;
    await converge(sim);
  });

  test("does not fail the revert of its halt with a new revision that fits on no node", async () => {
    const sim = await smallCluster();
    const app = sim.cluster.workloads.add("Deployment", "api", { failsOn: isUpgraded });
    sim.stack.talosVersion = "v1.14.2";
    expectFailed(await sim.up(), ["halted", "apps/api"]);
    Object.assign(app, { version: 2, working: 0 });
    sim.stack.talosVersion = "v1.14.1";
    await converge(sim, { allow: ["downgrade/v1.14.2"] });
    expect(closingOutput(sim)).toContain("apps/api");
  });

  /** Takes c1's kubelet down for one run, and then updates an app so that it fits on no node. */
  async function updateDuringOutage(sim: Simulation, app: App) {
    sim.inject("kubeletDown", "c1");
    sim.wait(120);
    expect((await sim.up()).outcome).toBe("failed");
    Object.assign(app, { version: 2, working: 0 });
    sim.heal();
  }

  test("does not halt the rollout because it has been down with its node before", async () => {
    const sim = await smallCluster({ workers: 2 });
    const app = sim.cluster.workloads.add("Deployment", "api", { on: ["c1"] });
    sim.stack.patch("sysctl");
    sim.before("applyConfig w1", () => sim.kill());
    await sim.up();
    await updateDuringOutage(sim, app);
    await converge(sim);
    expect(closingOutput(sim)).toContain("apps/api");
  });

  test("keeps its halt if it had failed before its node went down", async () => {
    const { sim, workloads } = await beforeUpgrade();
    const app = workloads.add("Deployment", "api", {
      on: ["c1"],
      pinnedBy: "volume",
      failsOn: isUpgraded,
    });
    expectFailed(await sim.up(), ["halted", "apps/api"]);
    await updateDuringOutage(sim, app);
    expectFailed(await sim.up(), ["halted", "apps/api"]);
  });

  test("is listed at the end if its new revision never starts", async () => {
    const { sim, workloads } = await beforeUpgrade();
    sim.after("upgrade c1", () => workloads.happen("brokenUpdate"));
    await converge(sim);
    expect(closingOutput(sim)).toContain("apps/web");
  });
});

describe("a pod that is down when the rollout begins", () => {
  const breaksOnWorkers = (machine: Machine) => !machine.isControlPlane && isUpgraded(machine);

  test("is compared once it has started", async () => {
    const { sim, workloads } = await beforeUpgrade();
    const csi = workloads.add("DaemonSet", "csi", { on: ["w1", "w2", "w3"], startSeconds: 40 });
    for (const pod of workloads.podsOf(csi)) pod.start(sim.cluster.scheduler.now);
    csi.failsOn = breaksOnWorkers;
    const run = await sim.up();
    expectFailed(run, ["halted", "apps/csi"]);
    expect(upgradesOf(run)).toEqual(["upgrade c1", "upgrade w1"]);
  });

  test("is compared once it has started, although another pod keeps crashing", async () => {
    const { sim, workloads } = await beforeUpgrade();
    const csi = workloads.add("DaemonSet", "csi", { on: ["w1", "w2", "w3"], startSeconds: 40 });
    for (const pod of workloads.podsOf(csi)) pod.start(sim.cluster.scheduler.now);
    csi.failsOn = (machine) => machine.hostname === "w3" || breaksOnWorkers(machine);
    const run = await sim.up();
    expectFailed(run, ["halted", "apps/csi"]);
    expect(upgradesOf(run)).toEqual(["upgrade c1", "upgrade w1"]);
  });

  test("stays excused if it had been down for long, although it works for a while", async () => {
    const { sim, workloads } = await beforeUpgrade();
    const app = workloads.add("Deployment", "hangs", {
      on: ["c1"],
      pinnedBy: "nodeSelector",
      unsealedAt: 0,
    });
    sim.wait(3600);
    sim.after("upgrade c1", () => Object.assign(app, { unsealedAt: undefined }));
    sim.after("upgrade w2", () => Object.assign(app, { unsealedAt: 0 }));
    await converge(sim);
  });

  test("may take the place of an evicted pod, if only one of them fits", async () => {
    const { sim, workloads } = await beforeUpgrade();
    workloads.add("Deployment", "ingress", { replicas: 5, spreads: true });
    await converge(sim);
  });

  test("stays excused if it was crashing, although it runs for a while", async () => {
    const { sim, workloads } = await beforeUpgrade();
    const leaky = workloads.add("Deployment", "leaky", { on: ["w3"], pinnedBy: "nodeSelector" });
    leaky.failsOn = () => !isUpgraded(sim.machine("c1")) || isUpgraded(sim.machine("w2"));
    await converge(sim);
  });
});

describe("an autoscaler", () => {
  test("that takes a workload up from zero gets it compared", async () => {
    const { sim, workloads } = await beforeUpgrade();
    const plex = workloads.add("Deployment", "plex", { replicas: 0, pinnedBy: "nodeSelector" });
    Object.assign(plex, { on: ["w1"], failsOn: isUpgraded });
    sim.after("upgrade c1", () => plex.replicas++);
    const run = await sim.up();
    expectFailed(run, ["halted", "apps/plex"]);
    expect(upgradesOf(run)).toEqual(["upgrade c1", "upgrade w1"]);
  });

  test("that takes workloads to zero gets them listed at the end", async () => {
    const { sim, workloads } = await beforeUpgrade();
    const apps = ["plex", "sonarr"].map((name) => workloads.add("Deployment", name));
    sim.after("upgrade c1", () => {
      for (const app of apps) app.replicas = 0;
    });
    await converge(sim);
    expect(closingOutput(sim)).toContain("apps/plex");
    expect(closingOutput(sim)).toContain("apps/sonarr");
  });

  test("that adds a replica does not excuse a pod that crashes", async () => {
    const { sim, workloads } = await beforeUpgrade();
    const api = workloads.add("Deployment", "api", { replicas: 3, spreads: true });
    api.failsOn = isUpgraded;
    sim.after("drain c1", () => api.replicas++);
    const run = await sim.up();
    expectFailed(run, ["halted", "apps/api"]);
    expect(upgradesOf(run)).toEqual(["upgrade c1"]);
  });
});

describe("the end of a run", () => {
  test("lists a regression that the user has accepted", async () => {
    const { sim, workloads } = await beforeUpgrade();
    workloads.add("DaemonSet", "csi").failsOn = isUpgraded;
    await converge(sim, { allow: ["daemonset/apps/csi=4"] });
    expect(closingOutput(sim)).toContain("apps/csi");
  });

  test("lists no workload that is as it was before", async () => {
    const { sim, workloads } = await beforeUpgrade();
    workloads.add("Deployment", "dormant", { replicas: 0 });
    workloads.add("Deployment", "broken").failsOn = () => true;
    await converge(sim);
    expect(closingOutput(sim)).not.toContain("apps/");
  });
});

describe("a service that has always been restarting", () => {
  const rhythms = [
    { runSeconds: 1, periodSeconds: 6 },
    { runSeconds: 10, periodSeconds: 15 },
  ];

  /** Starts the run at many moments, so that the service runs at some of its readings. */
  async function expectNoStop(edit: (sim: Simulation) => void) {
    for (const seed of sampleOf([...Array(24).keys()], 3)) {
      const sim = await smallCluster({ seed });
      for (const machine of sim.cluster.machines) machine.crashingExtension = rhythms[seed % 2];
      sim.wait(600 + seed * 1.3);
      edit(sim);
      await converge(sim);
    }
  }

  test("does not get an innocent edit rolled back", () =>
    expectNoStop(({ stack }) => stack.patch("kubelet")));

  test("does not stop an upgrade", () =>
    expectNoStop(({ stack }) => Object.assign(stack, { talosVersion: "v1.14.2" })));
});

describe("a rollout that is killed, and resumed the next day", () => {
  async function killAndUpdateOvernight(sim: Simulation, call: string, app: App, updates = 1) {
    sim.after(call, () => sim.kill());
    await sim.up();
    sim.wait(40_000);
    app.version += updates;
    sim.cluster.reconcile();
    sim.wait(40_000);
  }

  test("still lists an app that was scaled to zero", async () => {
    const { sim, workloads } = await beforeUpgrade();
    const plex = workloads.add("Deployment", "plex");
    sim.after("upgrade c1", () => Object.assign(plex, { replicas: 0 }));
    sim.after("upgrade w1", () => sim.kill());
    await sim.up();
    sim.wait(86_400);
    await converge(sim);
    expect(closingOutput(sim)).toContain("apps/plex was scaled to zero");
  });

  test.each([
    ["Pending", "drained c1"],
    ["down on the changed node", "upgrade c1"],
  ])("compares an app that was updated overnight, although one pod is %s", async (_, call) => {
    const { sim, workloads } = await beforeUpgrade();
    const app =
      call === "drained c1"
        ? workloads.add("Deployment", "ingress", {
            replicas: 4,
            spreads: true,
            failsOn: isUpgraded,
          })
        : workloads.add("DaemonSet", "ingress", { failsOn: isUpgraded });
    await killAndUpdateOvernight(sim, call, app);
    const run = await sim.up();
    expectFailed(run, ["halted", "apps/ingress"]);
    expect(upgradesOf(run)).not.toContain("upgrade w2");
  });

  test.each([
    ["StatefulSet", "drained w1", 1],
    ["StatefulSet", "upgrade w1", 1],
    ["Rollout", "upgrade w1", 0],
  ])("halts for a %s that lacks a pod since %s", async (kind, call, updates) => {
    const { sim, workloads } = await beforeUpgrade();
    const app = workloads.add(kind, "shop", {
      replicas: 3,
      on: ["c1", "w1", "w2"],
      pinnedBy: "volume",
      failsOn: (machine) => machine.hostname === "w1" && isUpgraded(machine),
    });
    await killAndUpdateOvernight(sim, call, app, updates);
    const run = await sim.up();
    expectFailed(run, ["halted", `${kind} apps/shop`]);
    expect(upgradesOf(run)).not.toContain("upgrade w2");
  });

  test("does not excuse a pod that its first drain has left Pending", async () => {
    const { sim, workloads } = await beforeUpgrade();
    workloads.add("StatefulSet", "plex", { on: ["c1"], pinnedBy: "volume", failsOn: isUpgraded });
    sim.after("drained c1", () => sim.kill());
    await sim.up();
    sim.wait(86_400);
    const run = await sim.up();
    expectFailed(run, ["halted", "apps/plex"]);
    expect(upgradesOf(run)).toEqual(["upgrade c1"]);
  });
});

test.each(["longhorn", "ceph"] as const)("%s is compared once it has healed", async (storage) => {
  const sim = await smallCluster({ controlPlane: 3, storage });
  // Another volume's lasting fault does not delay that.
  const faulted = { metadata: { name: "old" }, spec: {}, status: { robustness: "faulted" } };
  if (storage === "longhorn")
    rewriteApi(/longhorn.*volumes/, ({ items }) => ({ items: [...items, faulted] }));
  sim.cluster.storage.rebuildSeconds = 5;
  const heal = sim.inject("replicaFailed", "c3");
  sim.wait(300);
  sim.stack.patch("kubelet");
  sim.stack.patch("breakReplication", "c3");
  sim.after("applyConfig c1", heal);
  expectFailed(await sim.up(), ["halted", /Longhorn|Ceph/]);
});

describe("a lasting fault of storage stays excused", () => {
  test("while its Longhorn volume is detached", async () => {
    const sim = await smallCluster({ workers: 2, storage: "longhorn" });
    sim.cluster.storage.unschedulable.set("media", 1);
    sim.wait(7200);
    const overlay: { robustness?: string } = {};
    rewriteApi(/longhorn.*volumes/, ({ items }) => ({
      items: items.map((volume: { status: object }) => ({
        ...volume,
        status: { ...volume.status, ...overlay },
      })),
    }));
    sim.after("applyConfig c1", () => Object.assign(overlay, { robustness: "unknown" }));
    sim.after("applyConfig w1", () => delete overlay.robustness);
    sim.stack.patch("kubelet");
    await expectSuccess(sim, sim.up());
  });

  test.each([
    ["Rook cannot query Ceph", ["error"]],
    ["an OSD restarts", ["OSD_DOWN", "PG_DEGRADED"]],
  ])("while %s", async (_, checks) => {
    const sim = await smallCluster({ workers: 2, storage: "ceph" });
    sim.cluster.storage.undersized = { objects: 0, degradedPgs: 0, pgs: 32 };
    sim.wait(7200);
    const overlay: { details?: object } = {};
    rewriteApi(/cephclusters/, ({ items: [cluster] }) => ({
      items: [{ ...cluster, status: { ceph: { ...cluster.status.ceph, ...overlay } } }],
    }));
    sim.after("applyConfig c1", () => {
      overlay.details = Object.fromEntries(checks.map((check) => [check, { message: check }]));
      sim.later(60, () => delete overlay.details);
    });
    sim.stack.patch("kubelet");
    await expectSuccess(sim, sim.up());
  });
});

test("a volume that a rolled-back edit has left faulted still halts two hours later", async () => {
  const sim = await smallCluster({ workers: 2, storage: "longhorn" });
  const photos = { metadata: { name: "photos" }, spec: {}, status: { robustness: "healthy" } };
  rewriteApi(/longhorn.*volumes/, ({ items }) => ({ items: [...items, photos] }));
  sim.stack.patch("crashKubelet", "w1");
  sim.after("applyConfig w1", () => Object.assign(photos.status, { robustness: "faulted" }));
  expectFailed(await sim.up(), ["rolled-back"]);
  sim.stack.revert("crashKubelet");
  sim.stack.patch("kubelet");
  sim.wait(7200);
  expectFailed(await sim.up(), ["halted", "photos"]);
});
