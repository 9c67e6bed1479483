/** A name that did not resolve before a rollout is no damage, and hides no other failure of DNS. */
import { describe, expect, test } from "vitest";
import { converge, expectFailed, killUpAfter, smallCluster } from "../support/helpers.ts";
import { addReleases, declareChart } from "../support/releases.ts";

const otherDomain = { machine: { kubelet: { extraConfig: { clusterDomain: "home.internal" } } } };

describe("in a cluster whose pods have never resolved short names", () => {
  const cluster = () => smallCluster({ workers: 2, patches: [otherDomain] });

  test("an edit reaches all nodes, with a warning", async () => {
    const sim = await cluster();
    sim.stack.patch("kubelet");
    expect((await converge(sim)).log.join()).toContain("only full names are tested");
  });

  test("a killed upgrade resumes", async () => {
    const sim = await cluster();
    sim.stack.talosVersion = "v1.14.2";
    await killUpAfter(sim, "upgrade w1");
    await converge(sim);
  });

  test("Kubernetes is upgraded", async () => {
    const sim = await cluster();
    sim.stack.kubernetesVersion = "v1.35.2";
    await converge(sim);
  });

  test("a node that had no room for its first test passes too", async () => {
    const sim = await cluster();
    const { workloads } = sim.cluster;
    const roomOn = workloads.roomOn.bind(workloads);
    let isFull = true;
    workloads.roomOn = (machine) => (isFull && machine.hostname === "w2" ? 0 : roomOn(machine));
    sim.after("drained w2", () => (isFull = false));
    sim.stack.patch("needsReboot");
    await converge(sim);
  });

  test("an edit that breaks full names is rolled back", async () => {
    const sim = await cluster();
    sim.stack.patch({ machine: { kubelet: { clusterDNS: ["192.0.2.53"] } } });
    expectFailed(await sim.up(), ["rolled-back", "cannot resolve names"]);
  });

  test.each([
    ["harmless", "succeeded"],
    ["silent", "failed"],
  ] as const)("a %s release of DNS has %s", async (chart, outcome) => {
    const sim = await cluster();
    addReleases(sim);
    declareChart(sim, "dns", chart);
    expect((await sim.up()).outcome).toBe(outcome);
  });
});

test("one node's lack of short names does not excuse another node", async () => {
  const sim = await smallCluster({ workers: 2 });
  sim.stack.patch(otherDomain, "w1");
  await converge(sim, { allow: ["node/w1/cluster-dns"] });
  sim.stack.patch(otherDomain, "w2");
  expectFailed(await sim.up(), ["rolled-back", "cannot resolve short names"]);
});

test("an edit reaches all nodes of a cluster that has never resolved external names", async () => {
  const mirrors = { "registry.k8s.io": { endpoints: ["http://192.0.2.99:5000"] } };
  const sim = await smallCluster({ patches: [{ machine: { registries: { mirrors } } }] });
  sim.cluster.probePods.resolvesOutside = () => false;
  sim.stack.patch("kubelet");
  await converge(sim);
});
