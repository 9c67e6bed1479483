/** A test that has no room to run says nothing about a change, unless the change took the room. */

import { describe, expect, test } from "vitest";
import { runProbes } from "../../../lib/rollout/probes/probes.ts";
import type { Machine } from "../model/machine.ts";
import type { Simulation } from "../simulation.ts";
import { answerOf, declaredNode } from "../support/decisions.ts";
import { converge, expectFailed, smallCluster } from "../support/helpers.ts";
import { recordUp } from "../support/record-up.ts";
import { defaultTimeouts } from "../support/stack.ts";
import type { RunResult } from "../support/user.ts";

const isEdited = ({ active }: Machine) => active?.text.includes("10250") === true;
const isUpgraded = ({ image }: Machine) => image.talosVersion === "v1.14.2";

const fill = (sim: Simulation, hostname: string, room = 0) =>
  sim.cluster.workloads.fill(sim.machine(hostname), room);

const warningsOf = ({ log }: RunResult) => [
  ...new Set(log.flatMap((line) => /warning: (.*)/.exec(line)?.[1] ?? [])),
];
const untested = (hostname: string) =>
  `${hostname}: not fully tested, because it has no room for a test pod`;

/** A cluster in which each worker runs four pods of an app. */
async function withApp(workers: number) {
  const sim = await smallCluster({ workers, stack: defaultTimeouts });
  const on = sim.stack.nodes.slice(1).flatMap(({ hostname }) => Array(4).fill(hostname));
  sim.cluster.workloads.add("Deployment", "app", { on, replicas: on.length });
  return sim;
}

describe("a harmless change takes one run", () => {
  test("if a drain fills the other nodes, which the summary lists", async () => {
    const sim = await withApp(2);
    for (const hostname of ["c1", "w2"]) fill(sim, hostname, 2);
    sim.stack.node("w1").talosVersion = "v1.14.2";
    const { state, summary } = await recordUp(sim);
    expect(state).toBe("finished");
    expect(summary).toMatch(/c1, w2: not fully tested, because it has no room for a test pod/);
    expect(summary).not.toMatch(/w1: not/);
  });

  test("if the changed node is full", async () => {
    const sim = await smallCluster({ workers: 2 });
    fill(sim, "w1");
    sim.stack.patch("network");
    expect(warningsOf(await converge(sim))).toEqual([untested("w1")]);
  });

  test.each([
    [["c1", "c2"], ["c3", "c1", "c2"], { controlPlane: 3, workers: 0 }],
    [["w1", "w2"], ["w3", "w1", "w2"], { workers: 3 }],
    [["c1", "c2", "c3"], ["w1", "c1", "c2", "c3", "w2"], { controlPlane: 3, workers: 2 }],
  ])("if %j are full, by taking the order %j", async (full, order, setup) => {
    const sim = await smallCluster(setup);
    for (const hostname of full) fill(sim, hostname);
    sim.stack.patch(
      { machine: { kubelet: { extraConfig: { imageGCHighThresholdPercent: 80 } } } },
      ...order,
    );
    const { plan, changes } = await converge(sim);
    expect(plan?.work.actions.map(({ hostname }) => hostname)).toEqual(order);
    expect(changes[0]).toContain(order[0]);
  });

  test("if the only other node is full", async () => {
    const sim = await smallCluster();
    fill(sim, "w1");
    sim.stack.patch("network");
    expect(warningsOf(await converge(sim))).toEqual([untested("w1")]);
  });

  test.each([0, 2])("if each node has room for one pod, with %i workers", async (workers) => {
    const sim = await smallCluster({ workers });
    for (const { hostname } of sim.cluster.machines) fill(sim, hostname, 1);
    sim.stack.patch("network");
    await converge(sim);
  });

  test("if it raises maxPods, and waiting pods take the new room", async () => {
    const sim = await smallCluster({ workers: 0 });
    fill(sim, "c1");
    sim.after("applyConfig c1 no-reboot", () => (sim.machine("c1").otherPods += 90));
    sim.stack.patch("kubelet");
    expect(warningsOf(await converge(sim))).toEqual([untested("c1")]);
  });

  test("if it lowers another resource than the one that a full node lacks", async () => {
    const sim = await smallCluster();
    fill(sim, "w1");
    sim.stack.patch({ machine: { kubelet: { extraConfig: { kubeReserved: { memory: "1Gi" } } } } });
    await converge(sim);
  });

  test("if the DNS pods wait for the drained node, and then fill it again, with an override", async () => {
    const sim = await smallCluster({ stack: defaultTimeouts });
    const { workloads, probePods } = sim.cluster;
    const dns = workloads.add("Deployment", "dns", { on: ["w1"] });
    probePods.hasDns = () => workloads.readyCountOf(dns) > 0;
    sim.after("upgrade w1", () => fill(sim, "w1", 1));
    sim.before("drain w1", () => fill(sim, "c1"));
    sim.stack.node("w1").talosVersion = "v1.14.2";
    sim.stack.allow = ["untested/no-room"];
    await converge(sim);
  });

  test("if the only partner with room has long been cut off", async () => {
    const sim = await smallCluster({ workers: 3 });
    sim.cluster.probePods.isCutOff = ({ hostname }) => hostname === "w3";
    sim.after("applyConfig w1", () => ["c1", "w2"].map((hostname) => fill(sim, hostname)));
    sim.stack.patch("network", "w1");
    await converge(sim);
  });

  test("if each test pod takes 20 seconds to start", async () => {
    const sim = await smallCluster({ workers: 4, stack: defaultTimeouts });
    for (const machine of sim.cluster.machines) machine.podStartSeconds = 20;
    sim.stack.patch("kubelet");
    expect(warningsOf(await converge(sim))).toEqual([]);
  });
});

test("a full control plane still goes first with an edit that a worker may depend on", async () => {
  const sim = await smallCluster();
  fill(sim, "c1");
  sim.stack.patch("network");
  expect((await sim.preview()).work.actions.map(({ hostname }) => hostname)).toEqual(["c1", "w1"]);
});

describe("a harmful change is still found", () => {
  test("with a further partner, if the nearest ones are full", async () => {
    const sim = await smallCluster({ workers: 3 });
    for (const hostname of ["c1", "w3"]) fill(sim, hostname);
    sim.stack.patch("closedTunnelPort", "w1");
    expectFailed(await sim.up(), ["rolled-back", "cannot reach a new pod on w2"]);
  });

  test("by the Service kubernetes, if all partners are full", async () => {
    const sim = await smallCluster();
    sim.cluster.probePods.hasApiService = (machine) => !isEdited(machine);
    fill(sim, "c1");
    sim.stack.patch("network", "w1");
    expectFailed(await sim.up(), ["rolled-back", "through the Service kubernetes"]);
  });

  test("on a single node with room for one pod", async () => {
    const sim = await smallCluster({ workers: 0 });
    fill(sim, "c1", 1);
    sim.stack.patch("wrongClusterDns");
    expectFailed(await sim.up(), ["rolled-back", "cannot resolve names"]);
  });

  test("by the Service kubernetes, on a single node with room for one pod", async () => {
    const sim = await smallCluster({ workers: 0 });
    sim.cluster.probePods.hasApiService = (machine) => !isEdited(machine);
    fill(sim, "c1", 1);
    sim.stack.patch("network");
    expectFailed(await sim.up(), ["rolled-back", "through the Service kubernetes"]);
  });

  test("by the pods that already run, if each drain fills the other nodes", async () => {
    const sim = await withApp(2);
    for (const hostname of ["c1", "w2"]) fill(sim, hostname, 2);
    sim.cluster.partitions.add({ breaks: "traffic", cutsOff: isUpgraded });
    for (const hostname of ["w1", "w2"]) sim.stack.node(hostname).talosVersion = "v1.14.2";
    expectFailed(await sim.up(), ["untested", "reaches no pod that runs on"]);
    expect(isUpgraded(sim.machine("w2"))).toBe(false);
  });

  test("on a node that was full until its drain", async () => {
    const sim = await withApp(2);
    fill(sim, "w1");
    sim.cluster.probePods.isCutOff = isUpgraded;
    sim.stack.node("w1").talosVersion = "v1.14.2";
    expectFailed(await sim.up(), ["verification-failed", "cannot reach a new pod"]);
  });

  test("if the node fills up after its probe has failed", async () => {
    const sim = await smallCluster();
    sim.after("applyConfig w1", () => sim.later(50, () => fill(sim, "w1")));
    sim.stack.patch("wrongClusterDns", "w1");
    expectFailed(await sim.up(), ["rolled-back", "cannot resolve names"]);
  });
});

test("a slow partner does not delay the replacement of a full one", async () => {
  const sim = await smallCluster({ workers: 3, stack: defaultTimeouts });
  const { probePods } = sim.cluster;
  let seen: string[] = [];
  fill(sim, "w3");
  sim.machine("c1").podStartSeconds = 40;
  const probed = { node: declaredNode(sim, "w1"), config: "", peers: sim.stack.declare().nodes };
  sim.later(10, () => (seen = [...probePods.created]));
  await answerOf(sim, (context) => runProbes(context, probed, ["PodReachable"]));
  expect(seen.sort()).toEqual(["c1", "w2", "w3"]);
});

test("a full node need not pass a probe that passes nowhere", async () => {
  const sim = await withApp(2);
  fill(sim, "w1");
  sim.cluster.probePods.areIsolated = true;
  sim.stack.allow = ["untested/pod-network", "untested/cluster-dns"];
  sim.stack.node("w1").talosVersion = "v1.14.2";
  await converge(sim);
});

describe("a halt at a failed probe, whose node is full by now,", () => {
  async function halted() {
    const sim = await smallCluster({ workers: 2 });
    sim.cluster.probePods.hasEgress = ({ hostname }) =>
      hostname !== "w2" || !isEdited(sim.machine("w1"));
    sim.stack.patch("network", "w1");
    expectFailed(await sim.up(), ["halted", "w2: a new pod on it cannot reach"]);
    fill(sim, "w2");
    return sim;
  }

  test("stays", async () => {
    const sim = await halted();
    expectFailed(await sim.up(), ["halted", "cannot be repeated: it has no room for a test pod"]);
    sim.stack.patch("network");
    await sim.up();
    expect(isEdited(sim.machine("c1"))).toBe(false);
  });

  test("ends with the undo", async () => {
    const sim = await halted();
    sim.stack.revert("network");
    expect(warningsOf(await converge(sim))).toContain(untested("w2"));
  });
});

describe.each([
  ["tinyMaxPods", false, "the change has lowered its allocatable pods"],
  ["hugeReservation", false, "the change has lowered its allocatable memory"],
  ["hugeReservation", true, "the change has lowered its allocatable memory"],
] as const)("the edit %s (with a LimitRange: %s)", (patch, requestMemory, fact) => {
  test.each([0, 2])("is rolled back on its first node, with %i workers", async (workers) => {
    const sim = await smallCluster({ workers });
    Object.assign(sim.cluster.probePods, { requestMemory });
    sim.stack.patch(patch);
    const run = await sim.up();
    expectFailed(run, ["rolled-back", { nodes: ["c1"], fact, override: "node/c1/room" }]);
    expect(warningsOf(run)).toEqual([]);
  });

  test("stops at that node in the run after a kill, too", async () => {
    const sim = await smallCluster();
    Object.assign(sim.cluster.probePods, { requestMemory });
    sim.stack.patch(patch);
    sim.after("applyConfig c1 no-reboot", () => sim.kill());
    await sim.up();
    expect((await sim.up()).stops).toMatchObject([{ nodes: [{ hostname: "c1" }] }]);
  });
});

test.each([0, 1])(
  "a lower maxPods is rolled back on a full node, with %i workers",
  async (workers) => {
    const sim = await smallCluster({ workers });
    fill(sim, "c1");
    sim.stack.allow = ["untested/no-room"];
    sim.stack.patch("tinyMaxPods", "c1");
    expectFailed(await sim.up(), ["rolled-back", { nodes: ["c1"] }]);
  },
);

test.each([
  ["lower", { pods: 999 }, ["failed", "inconclusive"]],
  ["unknown", {}, ["no-room", "no-room"]],
])(
  "a full node whose capacity, compared with before, is %s: %j gives %j",
  async (_, before, kinds) => {
    const sim = await smallCluster();
    fill(sim, "w1");
    const probed = {
      node: declaredNode(sim, "w1"),
      config: "",
      peers: [],
      allocatableBefore: before,
    };
    const results = await answerOf(sim, (context) =>
      runProbes(context, probed, ["PodStarts", "NamesResolve"]),
    );
    expect(results.map(({ kind }) => kind)).toEqual(kinds);
  },
);
