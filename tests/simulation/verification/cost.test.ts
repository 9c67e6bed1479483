/** What the checks of a rollout cost the cluster. */

import { describe, expect, test } from "vitest";
import type { Json } from "../model/machine-config.ts";
import { Simulation } from "../simulation.ts";
import { converge, expectFailed, recordCalls, smallCluster } from "../support/helpers.ts";
import { addReleases, declareChart } from "../support/releases.ts";
import { defaultTimeouts } from "../support/stack.ts";

/** Records the containers of each test pod. */
function recordPods({ cluster: { probePods } }: Simulation) {
  const [write, pods] = [probePods.write.bind(probePods), [] as Json[][]];
  probePods.write = (method, path, body) => {
    if (path.endsWith("/pods")) pods.push(body.spec.containers);
    return write(method, path, body);
  };
  return pods;
}

const looksUp = (containers: Json[]) => containers.at(-1).command?.includes("lookup");

test.each([
  [1, 0, 4],
  [1, 2, 21],
  [3, 1, 28],
])("an edit of %i + %i nodes takes %i test pods", async (controlPlane, workers, count) => {
  const sim = await Simulation.running({ controlPlane, workers });
  sim.stack.patch("kubelet");
  await converge(sim);
  expect(sim.cluster.probePods.created).toHaveLength(count);
  expect(sim.cluster.probePods.names).toEqual([]);
});

test("the events of a slow test pod are read every three seconds", async () => {
  const sim = await smallCluster({ workers: 0 });
  sim.machine("c1").podStartSeconds = 15;
  sim.stack.patch("kubelet");
  const calls = recordCalls(sim, /kube-system\/events/);
  await converge(sim);
  expect(calls.length).toBeLessThanOrEqual(5 * sim.cluster.probePods.created.length);
});

describe("a probe that has failed before the rollout", () => {
  async function withoutDns() {
    const sim = await smallCluster();
    addReleases(sim);
    sim.cluster.probePods.hasDns = () => false;
    return sim;
  }

  test("gets few further attempts if an override does without it", async () => {
    const sim = await withoutDns();
    sim.stack.allow = ["untested/cluster-dns"];
    sim.stack.patch("needsReboot");
    const pods = recordPods(sim);
    const { log } = await converge(sim);
    expect(pods.filter(looksUp).length).toBeLessThanOrEqual(14);
    for (const hostname of ["c1", "w1"])
      expect(log.join("\n")).toMatch(`${hostname}: skipped the check cluster-dns`);
  });

  test("has to pass after a release, if a node's edit has made it work", async () => {
    const sim = await smallCluster({ patches: ["wrongClusterDns"] });
    addReleases(sim);
    sim.stack.revert("wrongClusterDns");
    declareChart(sim, "dns", "silent");
    expectFailed(await sim.up(), ["halted", "cannot resolve names"]);
  });

  test("runs again after a release, which may have repaired it", async () => {
    const sim = await withoutDns();
    declareChart(sim, "dns", "harmless");
    sim.after("helm", () => (sim.cluster.probePods.hasDns = () => true));
    expect((await converge(sim)).log.join("\n")).not.toContain("skipped");
  });

  test("has to pass on the next node, once a repair has made it work", async () => {
    const sim = await smallCluster();
    sim.drift("w1", "crashKubelet");
    sim.wait(600);
    sim.cluster.probePods.hasDns = () => sim.machine("w1").kubelet.value;
    sim.stack.patch("wrongClusterDns", "c1");
    expectFailed(await sim.up(), ["rolled-back", { nodes: ["c1"], fact: "cannot resolve" }]);
  });

  test("pulls an image only once more on each node", async () => {
    const sim = await smallCluster({ patches: ["deadNameserver"] });
    sim.stack.allow = ["untested/no-image"];
    sim.stack.patch("kubelet");
    let pods: Json[][] = [];
    sim.after("applyConfig c1", () => (pods = recordPods(sim)));
    await converge(sim);
    expect(pods.flat().filter((each) => each.imagePullPolicy === "Always")).toHaveLength(2);
  });
});

test("an upgrade of four nodes asks for /readyz fewer than 500 times", async () => {
  const sim = await Simulation.running({ workers: 1, stack: defaultTimeouts });
  sim.stack.talosVersion = "v1.14.2";
  const calls = recordCalls(sim, /\/readyz/);
  await converge(sim);
  expect(calls.length).toBeLessThan(500);
});

test("a halt repeats its comparison less often while nothing changes", async () => {
  const sim = await smallCluster({ stack: defaultTimeouts });
  sim.stack.patch("breakPodsLive", "w1");
  const calls = recordCalls(sim, /GET \/apis\/apps\/v1\/statefulsets/);
  expectFailed(await sim.up(), ["halted", "agent"]);
  expect(calls.length).toBeLessThan(100);
});
