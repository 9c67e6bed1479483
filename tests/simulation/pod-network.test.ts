/** After a change, a node's pods still have to reach other nodes, and to resolve names. */

import { describe, expect, test } from "vitest";
import { converge, expectFailed, recordCalls, smallCluster } from "./helpers.ts";
import { Simulation } from "./simulation.ts";

const configsOf = (sim: Simulation) => sim.cluster.machines.map(({ active }) => active);

test.each([
  ["closedTunnelPort", "pod-network", /cannot be reached from another node: dial tcp/],
  ["wrongClusterDns", "cluster-dns", /cannot resolve names .* no servers could be reached/],
] as const)("the edit %s is rolled back on the first worker", async (patch, probe, cause) => {
  const sim = await Simulation.running({ workers: 2 });
  const before = configsOf(sim);
  sim.stack.patch(patch, "w1", "w2");
  const run = await sim.up();
  expect(run.stops).toMatchObject([{ code: "rolled-back", nodes: [{ hostname: "w1" }] }]);
  expectFailed(run, ["rolled-back", cause]);
  expect(run.changes.join()).not.toContain("w2");
  expect(configsOf(sim)).toEqual(before);
  expect(sim.cluster.probePods.names).toEqual([]);

  expectFailed(run, ["rolled-back", { override: `node/w1/${probe}` }]);
  await converge(sim, { allow: [`node/w1/${probe}`, `node/w2/${probe}`] });
});

test("a control plane node is tested by the other API servers, and not by its own", async () => {
  const sim = await Simulation.running();
  sim.stack.patch("closedTunnelPort");
  expect((await sim.up()).stops).toMatchObject([
    { code: "rolled-back", nodes: [{ hostname: "c1" }] },
  ]);
});

describe("the only control plane node", () => {
  test("has to reach a pod on a worker", async () => {
    const sim = await smallCluster();
    sim.stack.patch("closedTunnelPort");
    expectFailed(await sim.up(), [
      "rolled-back",
      { nodes: ["c1"], fact: "cannot reach a new pod on w1" },
    ]);
  });

  test("has to reach it in the run after a kill, too", async () => {
    const sim = await smallCluster();
    sim.stack.patch("closedTunnelPort");
    sim.after("applyConfig c1 no-reboot", () => sim.kill());
    await sim.up();
    expectFailed(await sim.up(), ["rolled-back", "cannot reach a new pod on w1"]);
  });

  test.each([
    ["is the only node", 0],
    ["has only a paused worker", 1],
  ])("is not tested if it %s", async (_, workers) => {
    const sim = await smallCluster({ workers });
    if (workers > 0) sim.stack.node("w1").paused = true;
    sim.stack.patch("closedTunnelPort", "c1");
    const calls = recordCalls(sim, /\/proxy\//);
    await converge(sim);
    expect(calls).toEqual([]);
  });
});

test("under a NetworkPolicy that denies everything, both tests are skipped", async () => {
  const sim = await smallCluster();
  sim.cluster.probePods.areIsolated = true;
  sim.stack.patch("needsReboot");
  const log = (await converge(sim)).log.join("\n");
  expect(log).toMatch(/w1 .* that check is skipped: a new pod on it cannot be reached/);
  expect(log).toMatch(/w1 .* that check is skipped: a new pod on it cannot resolve names/);
});

test("in an air gap, the pod network is still tested, but DNS is not", async () => {
  const sim = await smallCluster({ patches: ["deadNameserver"] });
  sim.stack.patch("closedTunnelPort", "w1");
  const run = await sim.up();
  expectFailed(run, ["rolled-back", { nodes: ["w1"], fact: "cannot be reached" }]);
  expect(run.log.join("\n")).toMatch(/that check is skipped: it cannot pull the image for a test/);
});

test("one lost lookup before a change does not exempt the change from the test", async () => {
  const sim = await smallCluster();
  sim.cluster.probePods.lostLookups = 1;
  sim.stack.patch("wrongClusterDns", "w1");
  expectFailed(await sim.up(), ["rolled-back", "cannot resolve names"]);
});

test("DNS pods that are down for ten seconds before a change do not exempt it either", async () => {
  const sim = await smallCluster();
  const { probePods } = sim.cluster;
  probePods.lostLookups = Infinity;
  sim.after("POST /api/v1/namespaces/kube-system/pods", () =>
    sim.later(10, () => Object.assign(probePods, { lostLookups: 0 })),
  );
  sim.stack.patch("wrongClusterDns", "w1");
  expectFailed(await sim.up(), ["rolled-back", "cannot resolve names"]);
});

test("a pod outside PHOEBE_PROBE_SUBNET is not contacted", async () => {
  const sim = await smallCluster();
  sim.stack.patch("kubelet");
  const calls = recordCalls(sim, /\/proxy\//);
  await converge(sim, { probeSubnet: "192.0.2.0/24" });
  expect(calls).toEqual([]);
});
