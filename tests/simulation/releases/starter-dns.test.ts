/** Tests that the starter's CoreDNS survives drains, and that its budget blocks no upgrade. */
import { describe, expect, test } from "vitest";
import { parse } from "yaml";
import { starterApps } from "../../../lib/setup/project.ts";
import type { Simulation } from "../simulation.ts";
import { expectOneRun, ordinaryCluster, trackOutage } from "../support/everyday.ts";

const [[, valuesFile = ""] = []] = starterApps(".", "apps/kube-system/coredns/values.yaml");
const values = parse(valuesFile);

/** Adds CoreDNS with the starter's values, and puts both of its pods on one node. */
const addCoreDns = (sim: Simulation, hostname: string) =>
  sim.cluster.workloads.add("Deployment", "coredns", {
    replicas: values.replicaCount,
    budget: values.podDisruptionBudget,
    tolerates: values.tolerations.map(({ key }: { key: string }) => key),
    on: [hostname, hostname],
    startSeconds: 20,
  });

const taint = (sim: Simulation, hostname: string, key: string) =>
  sim.cluster.patchNode(hostname, { spec: { taints: [{ key, effect: "NoSchedule" }] } });

describe("an upgrade keeps one CoreDNS pod Ready", () => {
  test("if both pods are on one of three nodes", async () => {
    const { sim } = await ordinaryCluster();
    const outage = trackOutage(sim, addCoreDns(sim, "c1"));
    await expectOneRun(sim);
    expect(outage()).toBe(1);
  });

  test("if both pods are on the only worker, and the control plane is tainted", async () => {
    const { sim } = await ordinaryCluster({ controlPlane: 1, workers: 1 });
    taint(sim, "c1", "node-role.kubernetes.io/control-plane");
    // The model pins its StatefulSet to the first node, whose taint it has to tolerate.
    for (const { app } of sim.cluster.workloads.pods)
      if (app.pinnedBy) app.tolerates = ["node-role.kubernetes.io/control-plane"];
    const outage = trackOutage(sim, addCoreDns(sim, "w1"));
    await expectOneRun(sim);
    expect(outage()).toBe(1);
  });
});

describe("CoreDNS's budget does not block an upgrade", () => {
  test("of a cluster of one node", async () => {
    const { sim } = await ordinaryCluster({ controlPlane: 1 });
    addCoreDns(sim, "c1");
    await expectOneRun(sim);
  });

  test.each<[string, (sim: Simulation) => unknown]>([
    ["has a taint that CoreDNS does not tolerate", (sim) => taint(sim, "w1", "dedicated")],
    ["is cordoned on purpose", (sim) => sim.cordonByHand("w1")],
    [
      "is paused and switched off",
      (sim) => {
        sim.inject("powerOff", "w1");
        sim.stack.node("w1").paused = true;
      },
    ],
  ])("if the only other node %s", async (_, keepPodsOff) => {
    const { sim } = await ordinaryCluster({ controlPlane: 1, workers: 1 });
    addCoreDns(sim, "c1");
    keepPodsOff(sim);
    await expectOneRun(sim);
  });
});
