/** What a user or a tool does during a halt lets the damage reach no further node. */

import { describe, expect, test } from "vitest";
import { baselineConfigMap } from "../../../lib/rollout/observe/read-baseline.ts";
import type { Simulation } from "../simulation.ts";
import { converge, expectFailed, killUpAfter, smallCluster } from "../support/helpers.ts";

const damagedIn = ({ cluster }: Simulation): string[] =>
  cluster.machines.filter(({ harm }) => harm).map(({ hostname }) => hostname);

describe("undoing a harmless edit", () => {
  /** Halts at c1's harmful edit, in a rollout that has given every node a harmless one. */
  async function halted(): Promise<Simulation> {
    const sim = await smallCluster({ workers: 2 });
    sim.stack.patch("sysctl");
    const { collection, name } = baselineConfigMap;
    await killUpAfter(sim, `DELETE ${collection}/${name}`);
    sim.stack.patch("breakPods");
    expectFailed(await sim.up(), ["halted"]);
    return sim;
  }

  test("keeps the harmful edit from the nodes that go back", async () => {
    const sim = await halted();
    sim.stack.revert("sysctl");
    expectFailed(await sim.up(), ["halted"]);
    expect(damagedIn(sim)).toEqual(["c1"]);
    sim.stack.revert("breakPods");
    await converge(sim);
  });
});

test("a halt outlasts a request to delete its ConfigMap, which takes effect at the end", async () => {
  const sim = await smallCluster({ workers: 2 });
  sim.stack.patch("breakPods");
  expectFailed(await sim.up(), ["halted"]);
  const { metadata } = sim.cluster.baseline;
  // This is all that Kubernetes does to an object that has a finalizer.
  expect(metadata.finalizers).toEqual([baselineConfigMap.finalizer]);
  metadata.deletionTimestamp = "2026-01-01T00:00:00Z";

  expectFailed(await sim.up(), ["halted"]);
  expect(damagedIn(sim)).toEqual(["c1"]);
  sim.stack.revert("breakPods");
  await converge(sim);
  expect(sim.cluster.baseline).toBeUndefined();
});

describe("the deletion of the baseline", () => {
  const path = `${baselineConfigMap.collection}/${baselineConfigMap.name}`;

  test.each(["DELETE", "PATCH"])("leaves none unprotected if killed after %s", async (method) => {
    const sim = await smallCluster();
    sim.stack.patch("sysctl");
    await killUpAfter(sim, `${method} ${path}`);
    const finalizers = method === "DELETE" ? [baselineConfigMap.finalizer] : undefined;
    expect(sim.cluster.baseline?.metadata.finalizers).toEqual(finalizers);
    await converge(sim);
    expect(sim.cluster.baseline).toBeUndefined();
  });

  test("takes one request if it has no finalizer", async () => {
    const sim = await smallCluster();
    sim.stack.patch("sysctl");
    sim.before(`DELETE ${path}`, () => delete sim.cluster.baseline.metadata.finalizers);
    await converge(sim);
    expect(sim.cluster.baseline).toBeUndefined();
    expect(sim.history()).not.toContain(`PATCH ${path}`);
  });
});

test("a stop at the failed copies of a paused node offers its reinstall", async () => {
  const sim = await smallCluster({ workers: 3, storage: "ceph" });
  sim.wipe("w3");
  sim.wait(600);
  Object.assign(sim.stack.node("w3"), { paused: true, generation: 2 });
  sim.stack.talosVersion = "v1.14.2";
  expectFailed(await sim.up(), ["preflight", { advice: { action: "unpause", hostnames: ["w3"] } }]);
});
