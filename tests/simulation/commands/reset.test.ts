/**
 * Tests `phoebe reset`, which wipes all nodes, and creating a cluster afterwards. Pulumi's state
 * records that a cluster exists with the resource `bootstrap`.
 */
import { describe, expect, test } from "vitest";
import { removeNode } from "../../../lib/operations/remove-node.ts";
import { UserError } from "../../../lib/util/errors.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  declineConsent,
  expectFailed,
  expectStopped,
  expectSuccess,
  killAtEveryCall,
  type Reason,
  rewriteMachineStatus,
  rewriteService,
  rewriteTalos,
  smallCluster,
} from "../support/helpers.ts";

/** A cluster of the control plane nodes c1, c2 and c3, and the worker w1. */
const runningCluster = () => Simulation.running({ workers: 1 });

test("after a reset, the same files create a new cluster", async () => {
  const sim = await runningCluster();
  const { changes } = await expectSuccess(sim, sim.reset());
  expect(changes).toEqual(["reset w1", "reset c1", "reset c2", "reset c3"]);
  expect((await converge(sim)).changes).toContain("bootstrap c1");
});

test("after a kill at any call, up creates nothing and reset resumes", { timeout: 0 }, async () => {
  const resume = async (sim: Simulation) => {
    expect((await sim.up()).changes).toEqual([]);
    await expectSuccess(sim, sim.reset());
    await converge(sim);
  };
  expect(await killAtEveryCall(runningCluster, (sim) => sim.reset(), resume)).toBeGreaterThan(5);
});

test.each(["reset w1", "reset c1", "reset c3"])("reset resumes right after %s", async (call) => {
  const sim = await runningCluster();
  sim.after(call, () => sim.kill());
  await sim.reset();
  expect((await expectSuccess(sim, sim.reset())).changes).not.toContain(call);
});

test.each<[string, (sim: Simulation) => unknown, Reason]>([
  ["the user declines", declineConsent, "declined"],
  ["a node is unreachable", (sim) => sim.inject("unreachable", "c3"), ["etcd-data-unknown"]],
  ["a node is paused", (sim) => Object.assign(sim.stack.node("w1"), { paused: true }), ["paused"]],
  ["a member is not declared", (sim) => sim.stack.remove("c3"), ["undeclared-members"]],
  [
    "an address is another node's",
    (sim) => Object.assign(sim.stack.node("w1"), { hostname: "w2" }),
    ["wrong-machine", "is the node w1"],
  ],
  [
    "etcd's data cannot be saved",
    (sim) => sim.inject("snapshotFails"),
    ["snapshot-failed", { override: "skip/snapshot/" }],
  ],
])("the disks and Pulumi's state are kept if %s", async (_, arrange, reason) => {
  const sim = await runningCluster();
  arrange(sim);
  expectStopped(await sim.reset(), reason);
  expect(sim.user.state.has("bootstrap")).toBe(true);
});

describe("if the declared control plane is empty, and another member is not declared", () => {
  async function withUndeclaredMember(workers = 0) {
    const sim = await Simulation.running({ controlPlane: 2, workers });
    sim.stack.remove("c2");
    sim.wipe("c1");
    sim.wait(120);
    return sim;
  }

  test("a worker's cluster discovery stops the reset", async () => {
    const sim = await withUndeclaredMember(1);
    sim.cluster.snapshots.length = 0;
    expectStopped(await sim.reset(), ["undeclared-control-plane", "c2"]);
  });

  test("the members in the newest snapshot stop the reset", async () => {
    const sim = await withUndeclaredMember();
    expectStopped(await sim.reset(), ["undeclared-control-plane", "c2"]);
    expect(sim.user.state.has("bootstrap")).toBe(true);
  });

  test("the prompt warns of it if it does not answer", async () => {
    const sim = await withUndeclaredMember();
    sim.inject("unreachable", "c2");
    sim.user.askConsent = ({ warnings }) => Promise.reject(new UserError(warnings.join()));
    expectStopped(await sim.reset(), /c2 .* Never start it from its old disk/);
  });
});

test("the user can skip saving etcd's data", async () => {
  const sim = await smallCluster();
  sim.inject("snapshotFails");
  expect((await sim.reset()).outcome).toBe("failed");
  await expectSuccess(sim, sim.reset({ allow: ["skip/snapshot/c1"] }));
});

test("the cluster stays in Pulumi's state if a power cut prevents a wipe", async () => {
  const sim = await runningCluster();
  sim.after("reset c3", () => sim.powerCycle("c3"));
  expectFailed(await sim.reset(), ["not-in-maintenance", { nodes: ["c3"] }]);
  expect(sim.user.state.has("bootstrap")).toBe(true);
});

test("reset needs consent even if the disks are already empty", async () => {
  const sim = await Simulation.running({ controlPlane: 1 });
  sim.wipe("c1");
  declineConsent(sim);
  expectStopped(await sim.reset(), "declined");
  expect(sim.cluster.snapshots).toHaveLength(1);
});

test("reset warns about an undeclared worker, and leaves it running", async () => {
  const sim = await smallCluster();
  sim.stack.remove("w1");
  sim.user.askConsent = async ({ warnings }) => expect(warnings[0]).toMatch("w1 is not declared");
  expect((await sim.reset()).changes).toEqual(["reset c1"]);
});

test("a reset followed by a restore takes a working cluster back to a snapshot", async () => {
  const sim = await runningCluster();
  const snapshots = [...sim.cluster.snapshots];
  await expectSuccess(sim, sim.reset());
  sim.cluster.snapshots.push(...snapshots);
  await expectSuccess(sim, sim.restore());

  expectFailed(await sim.up(), ["blocked", { fact: "w1", advice: { action: "reinstall" } }]);
  sim.stack.node("w1").generation++; // Permits the reinstall.
  await converge(sim);
});

test.each(["reset", "lost"] as const)("remove-node --%s needs consent", async (how) => {
  const sim = await smallCluster();
  declineConsent(sim);
  expectStopped(await sim.removeNode("w1", how), "declined");
});

test("a node that reboots while the prompt is open is still wiped", async () => {
  const sim = await smallCluster();
  sim.user.askConsent = async () => sim.powerCycle("w1");
  await expectSuccess(sim, sim.reset());
});

test.each(["reset", "lost"] as const)(
  "remove-node --%s keeps a running node if --address names an empty machine",
  async (how) => {
    const sim = await smallCluster();
    sim.addNode("w2");
    const { address } = sim.stack.node("w2");
    sim.stack.remove("w1");
    const removal = {
      hostname: "w1",
      how,
      address,
      peers: [],
      eraseData: [],
      askConsent: async () => {},
    };
    const result = await sim.command((context) => removeNode(context, removal));
    expectStopped(result, "it answers at");
  },
);

test("reset erases every system partition, and no user volume", async () => {
  const sim = await smallCluster({ workers: 0 });
  const labels: string[] = [];
  const separate = ["ETCD", "CRI", "KUBELET", "LOG"];
  rewriteTalos("partitions", (partitions) => [
    ...partitions,
    ...separate.map((label) => ({ label, device: "/dev/sdc" })),
  ]);
  rewriteTalos("reset", (_answer, _address, { partitions }) => {
    labels.push(...partitions.map(({ label }) => label));
  });
  await expectSuccess(sim, sim.reset());
  expect(labels).toEqual(["STATE", "EPHEMERAL", ...separate]);
});

test("reset waits for a data directory that may not be mounted yet", async () => {
  const sim = await smallCluster();
  rewriteService(sim.machine("c1"), "etcd", { state: "Waiting" });
  rewriteTalos("hasEtcdData", () => false);
  expectStopped(await sim.reset(), ["no-answer", "unknown whether it has etcd data"]);
});

test.each<[string, (sim: Simulation) => unknown, Reason]>([
  [
    "etcd",
    ({ cluster }) => Object.assign(cluster, { hasDiscovery: false }),
    ["undeclared-members", "c3"],
  ],
  [
    "cluster discovery",
    (sim) => ["c1", "c2"].map((name) => sim.inject("etcdDown", name)),
    ["undeclared-control-plane", "c3"],
  ],
])("reset stops at an undeclared member that only %s knows", async (_, arrange, reason) => {
  const sim = await Simulation.running();
  sim.stack.remove("c3");
  arrange(sim);
  expectStopped(await sim.reset(), reason);
});

test("reset spares a machine that takes a node's address while the prompt is open", async () => {
  const sim = await smallCluster();
  sim.user.askConsent = async () => rewriteTalos("hostname", () => "w9");
  expectStopped(await sim.reset(), ["wrong-machine", "is the node w9"]);
});

test("reset wipes nothing while a node is shutting down", async () => {
  const sim = await smallCluster();
  rewriteMachineStatus(sim.machine("c1"), { stage: "shutting down" });
  expectStopped(await sim.reset(), ["etcd-data-unknown", "it is shutting down"]);
});

test("reset saves the data of a control plane node that is declared as a worker", async () => {
  const sim = await Simulation.running({ controlPlane: 2 });
  sim.stack.node("c2").role = "worker";
  sim.inject("etcdDown", "c1");
  sim.cluster.hasDiscovery = false;
  await expectSuccess(sim, sim.reset());
  expect(sim.history()).toContain("saved the etcd data of c2");
});
