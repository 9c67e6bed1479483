/** A CNI is not replaced on more control plane nodes at once than etcd can lose. */
import { expect, test } from "vitest";
import type { SimulatedRelease } from "../model/releases.ts";
import { Simulation } from "../simulation.ts";
import { converge, expectStopped } from "../support/helpers.ts";
import { addReleases, declareChart, undoCharts } from "../support/releases.ts";

const override = "check/cni-at-once/apps/cni";

async function withCni(maxUnavailable: number | "all", controlPlane = 3) {
  const sim = await Simulation.running({ controlPlane, workers: 1 });
  const { agents } = addReleases(sim);
  Object.assign(agents, maxUnavailable === "all" ? { rolls: false } : { maxUnavailable });
  const countNew = () =>
    sim.cluster.workloads.podsOf(agents).filter((pod) => pod.version > 1).length;
  return { sim, countNew, release: sim.stack.releases[0] as SimulatedRelease };
}

test.each(["all", 2] as const)("a CNI that replaces %s agents at once is refused", async (pace) => {
  const { sim, countNew } = await withCni(pace);
  declareChart(sim, "cilium", "crashing");
  sim.stack.patch("sysctl");
  const run = await sim.up();
  expectStopped(run, { check: "cni-at-once" });
  expect(run.error).toContain("set updateStrategy.rollingUpdate.maxUnavailable to 1");
  expect(run.error).toContain(override);
  expect(countNew()).toBe(0);
});

test("with the advised value in the same edit, a bad agent reaches one node", async () => {
  const { sim, countNew, release } = await withCni("all");
  release.maxUnavailable = 1;
  declareChart(sim, "cilium", "crashing");
  expect((await sim.up()).outcome).toBe("failed");
  expect(countNew()).toBe(1);
  undoCharts(sim);
  await converge(sim);
});

test("an edit that raises the value is judged by the new value", async () => {
  const { sim, release } = await withCni(1);
  release.maxUnavailable = 2;
  declareChart(sim, "cilium", "harmless");
  expectStopped(await sim.up(), { check: "cni-at-once" });
});

test.each([
  [1, 3],
  [2, 5],
  ["all", 1],
] as const)("%s at once is accepted with %i control plane nodes", async (pace, size) => {
  const { sim, countNew } = await withCni(pace, size);
  declareChart(sim, "cilium", "harmless");
  await converge(sim);
  expect(countNew()).toBe(size + 1);
});

test("a hasty CNI does not hold up other edits", async () => {
  const { sim } = await withCni("all");
  declareChart(sim, "dns", "harmless");
  sim.stack.patch("sysctl");
  await converge(sim);
});

test("the override can stay in the stack file", async () => {
  const { sim, countNew } = await withCni("all");
  sim.stack.allow = [override];
  declareChart(sim, "cilium", "harmless");
  await converge(sim);
  expect(countNew()).toBe(4);
});

test.each(["crashing", "silent"] as const)(
  "after a halt at a %s agent, only the revert needs no override",
  async (chart) => {
    const { sim, countNew } = await withCni(2);
    declareChart(sim, "cilium", chart);
    expect((await sim.up({ allow: [override] })).outcome).toBe("failed");
    declareChart(sim, "cilium", "harmless");
    expectStopped(await sim.up(), { check: "cni-at-once" });
    declareChart(sim, "cilium", "original");
    await converge(sim);
    expect(countNew()).toBe(0);
  },
);

test("a member of etcd that is down on a Ready node leaves one fewer to lose", async () => {
  const { sim, countNew } = await withCni(2, 5);
  sim.inject("etcdDown", "c5");
  sim.wait(600);
  declareChart(sim, "cilium", "crashing");
  const run = await sim.up();
  expectStopped(run, { check: "cni-at-once" });
  expect(run.error).toContain("not known to be healthy: c5");
  expect(run.error).toContain("set updateStrategy.rollingUpdate.maxUnavailable to 1");
  expect(countNew()).toBe(0);
});
