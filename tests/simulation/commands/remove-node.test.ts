/** What `phoebe remove-node` checks before it wipes a machine or deletes its records. */
import { describe, expect, test } from "vitest";
import { removeNode } from "../../../lib/operations/remove-node.ts";
import type { Json } from "../model/machine-config.ts";
import { noAnswer } from "../model/process.ts";
import { type Setup, Simulation } from "../simulation.ts";
import { ignoreCalls, rowsOf, setNodeReady } from "../support/decisions.ts";
import {
  disruptionsOf,
  expectFailed,
  expectStopped,
  expectSuccess,
  type Reason,
  reportAsLearner,
  rewriteApi,
  rewriteEtcdStatus,
  rewriteTalos,
  smallCluster,
  throwing,
} from "../support/helpers.ts";

describe("--lost", () => {
  async function withLostMember(setup?: Setup) {
    const sim = await Simulation.running(setup);
    const powerOn = sim.inject("powerOff", "c3");
    sim.wait(120);
    return { sim, powerOn };
  }

  test("keeps a node that comes back while it is watched", async () => {
    const { sim, powerOn } = await withLostMember({ stack: { nodeTimeoutSeconds: 900 } });
    sim.later(45, powerOn);
    expectStopped(await sim.removeNode("c3", "lost"), ["not-lost"]);
  });

  test.each<[string, string, (sim: Simulation) => unknown, string]>([
    ["only other nodes can reach", "w1", (sim) => sim.inject("unreachable", "w1"), "it answers at"],
    [
      "answers with an unknown certificate",
      "w1",
      (sim) => Object.assign(sim.machine("w1"), { isInOtherCluster: true }),
      "it answers at",
    ],
    [
      "still has a working etcd member",
      "c3",
      () => rewriteTalos("hostname", throwing(noAnswer)),
      "its etcd member answers",
    ],
  ])("keeps a NotReady node that %s", async (_, hostname, arrange, reason) => {
    const sim = await Simulation.running({ workers: 1 });
    sim.inject("kubeletDown", hostname);
    sim.wait(120);
    arrange(sim);
    expectStopped(await sim.removeNode(hostname, "lost"), ["not-lost", reason]);
  });

  // Kubernetes sets the status Unknown once the kubelet has stopped reporting.
  test.each(rowsOf("failed", "succeeded", "succeeded", "succeeded"))(
    "of a silent machine whose Node's Ready is %s has %s",
    async (input, expected) => {
      const { sim } = await withLostMember();
      setNodeReady("c3", input);
      expect((await sim.removeNode("c3", "lost")).outcome).toBe(expected);
    },
  );

  test.each(["GET /api/v1/nodes", "etcdMembers"])(
    "keeps a silent node if %s gets no answer",
    async (call) => {
      const { sim } = await withLostMember();
      ignoreCalls(sim, call);
      expectStopped(await sim.removeNode("c3", "lost"), "no answer");
      expect(sim.nodeObject("c3")).toBeDefined();
    },
  );

  test("keeps a NotReady node that answers, although --address is mistyped", async () => {
    const sim = await smallCluster();
    sim.inject("kubeletDown", "w1");
    sim.wait(120);
    sim.stack.remove("w1");
    const removal = { hostname: "w1", how: "lost", address: "192.0.2.99" } as const;
    const run = await sim.command((context) =>
      removeNode(context, { ...removal, peers: [], eraseData: [], askConsent: async () => {} }),
    );
    expectStopped(run, ["not-lost", `it answers at ${sim.machine("w1").address}`]);
  });

  test("keeps the member if another one fails while the prompt is open", async () => {
    const { sim } = await withLostMember();
    sim.user.askConsent = async () => rewriteEtcdStatus(sim.machine("c2"), { errors: "NOSPACE" });
    expectStopped(await sim.removeNode("c3", "lost"), ["removal-loses-quorum"]);
  });

  test("does not count a learner towards the quorum that must remain", async () => {
    const { sim } = await withLostMember();
    reportAsLearner(sim.machine("c2"));
    await expectSuccess(sim, sim.removeNode("c3", "lost"));
  });
});

describe("--reset", () => {
  test("erases the system partitions that the prompt names, and no user volume", async () => {
    const sim = await smallCluster();
    const labels: string[][] = [];
    const record = ({ partitions }: { partitions: readonly { label: string }[] }) =>
      void labels.push(partitions.map(({ label }) => label));
    sim.user.askConsent = async ({ nodes }) => nodes.forEach(record);
    rewriteTalos("reset", (_answer, _address, options) => record(options));
    await expectSuccess(sim, sim.removeNode("w1", "reset"));
    expect(labels).toEqual([
      ["STATE", "EPHEMERAL"],
      ["STATE", "EPHEMERAL"],
    ]);
  });

  test("takes a snapshot first, even if etcd does not list the control plane node", async () => {
    const sim = await Simulation.running();
    sim.cluster.removeMember(sim.machine("c3"));
    await expectSuccess(sim, sim.removeNode("c3", "reset"));
    expect(sim.cluster.snapshots.at(-1)?.label).toBe("before-removing-c3");
  });

  test("drains no node while another worker is NotReady", async () => {
    const sim = await smallCluster({ workers: 2 });
    sim.inject("kubeletDown", "w2");
    sim.wait(120);
    expectStopped(await sim.removeNode("w1", "reset"), ["peer-down", "w2"]);
  });

  test("checks storage again if it has degraded during the later checks", async () => {
    const sim = await smallCluster({ workers: 3, storage: "ceph" });
    // The node's pods are read for the drain, after the wait for storage.
    sim.after("GET /api/v1/pods?fieldSelector=spec.nodeName", () => {
      sim.inject("replicaFailed", "w2");
      sim.wait(120);
    });
    expectStopped(await sim.removeNode("w1", "reset"), ["storage-degraded"]);
  });

  test("drains the node even if no other can take its pods", async () => {
    const sim = await smallCluster();
    sim.cordonByHand("c1");
    expect(disruptionsOf(await sim.removeNode("w1", "reset"))).toEqual(["drain w1", "reset w1"]);
  });

  test.each<[string, (sim: Simulation) => unknown, Reason]>([
    [
      "another etcd member fails",
      (sim) => sim.inject("etcdDown", "c2"),
      ["etcd-member-unhealthy", { waitedFor: "quorum without c3" }],
    ],
    [
      "another node takes its address",
      () => rewriteTalos("hostname", () => "c9"),
      ["wrong-machine", "c9"],
    ],
    [
      "it gets a volume's last replica",
      (sim) => sim.cluster.storage.addDetached("single", [sim.machine("c3")]),
      ["only-copy", "Longhorn volume single"],
    ],
  ])("uncordons and keeps the node if %s during the drain", async (_, change, reason) => {
    const sim = await Simulation.running({ storage: "longhorn" });
    sim.after("drained c3", () => change(sim));
    const run = await sim.removeNode("c3", "reset");
    expectFailed(run, reason);
    expect(disruptionsOf(run)).toEqual(["drain c3"]);
    expect(sim.isCordoned("c3")).toBe(false);
  });

  test.each<[string, (sim: Simulation) => unknown]>([
    ["comes back with its config", (sim) => sim.powerCycle("w1")],
    ["does not come back", (sim) => sim.inject("powerOff", "w1")],
  ])("keeps the Node of a machine that %s", async (_, interrupt) => {
    const sim = await smallCluster();
    sim.after("reset w1", () => interrupt(sim));
    expectFailed(await sim.removeNode("w1", "reset"), ["not-reset"]);
    expect(sim.nodeObject("w1")).toBeDefined();
  });
});

test("pulumi up leaves the cordon of an interrupted removal, and names it", async () => {
  const sim = await smallCluster({ workers: 2, storage: "longhorn" });
  sim.after("drained w1", () => sim.kill());
  await sim.removeNode("w1", "reset");
  sim.stack.patch("needsReboot");
  expectStopped(await sim.up(), [
    "storage-degraded",
    { advice: { action: "uncordon", hostnames: ["w1"] } },
  ]);
});

test("a node that a killed rollout left drained can be removed", async () => {
  const sim = await smallCluster({ workers: 2, storage: "longhorn" });
  sim.stack.patch("needsReboot", "w1");
  sim.before("applyConfig w1 staged", () => sim.kill());
  await sim.up();
  await expectSuccess(sim, sim.removeNode("w1", "reset"));
});

test("a member that accepts its reset and does not carry it out has a way out", async () => {
  const sim = await Simulation.running();
  sim.inject("etcdDown", "c3");
  sim.wait(3600);
  const machine = sim.machine("c3");
  machine.reset = () => machine.reboot();
  expectFailed(await sim.removeNode("c3", "reset"), ["not-reset", { nodes: ["c3"] }]);
  sim.inject("powerOff", "c3");
  sim.wait(120);
  await expectSuccess(sim, sim.removeNode("c3", "lost"));
});

describe("after a reset, a DaemonSet that still counts the removed node", () => {
  /** Removes w1. From its reset on, the DaemonSet `proxy` has no active pod on these nodes. */
  async function logWithoutPodsOn(...hostnames: string[]) {
    const sim = await smallCluster();
    sim.cluster.workloads.add("DaemonSet", "proxy");
    sim.wait(600);
    let missing: string[] = [];
    sim.after("reset w1", () => (missing = hostnames));
    const isGone = ({ metadata, spec }: Json) =>
      metadata.name.startsWith("proxy") && missing.includes(spec.nodeName);
    rewriteApi(/pods\?.*status.phase/, ({ items }) => ({
      items: items.filter((pod: Json) => !isGone(pod)),
    }));
    return (await expectSuccess(sim, sim.removeNode("w1", "reset"))).log.join("\n");
  }

  test("causes no warning", async () => {
    expect(await logWithoutPodsOn("w1")).not.toContain("worse than before");
  });

  test("causes a warning if it has lost a pod on another node", async () => {
    expect(await logWithoutPodsOn("w1", "c1")).toMatch(/worse than before.*DaemonSet apps\/proxy/);
  });
});
