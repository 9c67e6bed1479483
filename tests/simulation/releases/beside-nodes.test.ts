/** Rollouts in which a release's edit and the nodes' changes depend on each other. */
import { describe, expect, test } from "vitest";
import type { Machine } from "../model/machine.ts";
import { harmfulSchematic } from "../model/machine-config.ts";
import { charts } from "../model/releases.ts";
import type { Simulation } from "../simulation.ts";
import { converge, smallCluster } from "../support/helpers.ts";
import { addReleases, declareChart } from "../support/releases.ts";

describe("after a CNI's edit has cut off the pods, and a patch has not helped", () => {
  async function afterWrongGuess() {
    const sim = await smallCluster({ workers: 2 });
    const { versionOn } = addReleases(sim);
    sim.cluster.probePods.isCutOff = (machine: Machine) =>
      versionOn(machine) === charts.silent && !machine.active?.text.includes("max-pods");
    declareChart(sim, "cilium", "silent");
    await sim.up();
    sim.drift("w2", "undeclaredSecret");
    sim.stack.patch("needsReboot", "w2");
    expect((await sim.up()).changes).toContain("reboot w2");
    return sim;
  }

  test("one commit can replace that patch with one that works", async () => {
    const sim = await afterWrongGuess();
    sim.stack.revert("needsReboot");
    sim.stack.patch("kubelet");
    await converge(sim);
  });

  test("the revert of that patch does not clear the halt", async () => {
    const sim = await afterWrongGuess();
    sim.stack.revert("needsReboot");
    sim.after("reboot w2", () => sim.kill());
    await sim.up();
    expect(JSON.parse(sim.cluster.baseline.data["baseline.json"]).halt.state).toBe("standing");
  });

  test("the oracle lets a run remove a manual setting for the second time", async () => {
    const sim = await afterWrongGuess();
    sim.drift("w2", "undeclaredSecret");
    sim.wait(60);
    expect((await sim.up()).changes.join()).toContain("applyConfig w2");
  });
});

test.each<[string, (sim: Simulation) => unknown]>([
  [
    "an interrupted upgrade",
    (sim) => {
      sim.after("upgrade w1", () => sim.kill());
      return sim.up();
    },
  ],
  ["a power cut", (sim) => sim.powerCycle("w1")],
])("an agent that is starting after %s does not move the CNI first", async (_, restart) => {
  const sim = await smallCluster({ workers: 2 });
  addReleases(sim).agents.startSeconds = 60;
  sim.wait(600);
  sim.stack.talosVersion = "v1.14.2";
  declareChart(sim, "cilium", "harmless");
  await restart(sim);
  sim.wait(25);
  expect((await sim.preview()).work.releaseOrder).toBe("after nodes");
});

test("while the only node's kubelet is dead, the node goes back before a release does", async () => {
  const sim = await smallCluster({ workers: 0 });
  addReleases(sim);
  sim.stack.schematicId = harmfulSchematic;
  declareChart(sim, "dns", "harmless");
  await sim.up();
  await sim.up();
  sim.stack.schematicId = "plain";
  declareChart(sim, "dns", "original");
  await converge(sim);
});

test("while the only worker's kubelet is dead, the worker goes back before a release does", async () => {
  const sim = await smallCluster();
  const taints = [{ key: "node-role.kubernetes.io/control-plane", effect: "NoSchedule" }];
  sim.cluster.patchNode("c1", { spec: { taints } });
  addReleases(sim);
  sim.stack.patch("kubeletDiesLate", "w1");
  declareChart(sim, "dns", "harmless");
  await sim.up();
  await sim.up();
  sim.stack.revert("kubeletDiesLate");
  declareChart(sim, "dns", "original");
  await converge(sim);
});

describe("the lease of a release", () => {
  async function withEdit(): Promise<Simulation> {
    const sim = await smallCluster();
    addReleases(sim);
    declareChart(sim, "cilium", "harmless");
    return sim;
  }
  const waitsIn = (sim: Simulation) => sim.history().includes("waiting for the lease");

  test("has the same batch before Helm and in the release's step", async () => {
    const sim = await withEdit();
    const batches = new Set<string>();
    sim.onEveryCall(() => {
      const { holders = [], object } = sim.cluster.lease ?? {};
      if (holders.length > 0) batches.add(object.metadata.annotations["phoebe.dev/batch"]);
    });
    expect((await sim.up()).steps).toContain("apps/cilium-ready");
    expect([...batches]).toEqual([expect.stringMatching(/^run-/)]);
  });

  test("is not shared by two runs of one operator", async () => {
    const sim = await withEdit();
    const runs = [sim.startConcurrentUp(), sim.startConcurrentUp()];
    await sim.status();
    for (const { outcome } of await Promise.all(runs)) expect(outcome).toBe("succeeded");
    expect(waitsIn(sim)).toBe(true);
  });

  test("does not hold up the rerun after a kill", async () => {
    const sim = await withEdit();
    sim.after("helm apps/cilium", () => sim.kill());
    expect((await sim.up()).outcome).toBe("killed");
    await converge(sim);
    expect(waitsIn(sim)).toBe(false);
  });
});

test.each([
  ["harmless", "succeeded"],
  ["crashing", "failed"],
] as const)("a reboot whose end meets another run's %s release has %s", async (chart, outcome) => {
  // Both runs wait for the same replica, so the seed decides which of them goes on first.
  for (let seed = 1; seed <= 20; seed++) {
    const sim = await smallCluster({ workers: 2, storage: "ceph", seed });
    addReleases(sim);
    declareChart(sim, "cilium", chart);
    sim.after("reboot w2", () => {
      // The last comparison waits for this replica, and holds no lease meanwhile.
      sim.injectFor(75, "replicaFailed", "w2");
      void sim.startConcurrentUp();
    });
    const run = await sim.reboot("w2");
    if (/helm upgrade apps\/cilium.*ada reboot\] waiting/s.test(sim.history()))
      return void expect(run.outcome).toBe(outcome);
  }
  expect.unreachable("No release has begun before the reboot's last comparison");
});
