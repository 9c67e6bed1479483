/**
 * Installing, adopting and removing nodes. A wiped node is reinstalled only after the user raises
 * its `generation` in the stack file.
 */
import { describe, expect, test } from "vitest";
import { identify } from "../../../lib/rollout/observe/observe.ts";
import { parseConfig } from "../model/machine-config.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  expectStopped,
  previewText,
  type Reason,
  rewriteNode,
  rewriteTalos,
  smallCluster,
} from "../support/helpers.ts";
import { targetedUp } from "../support/targeted-up.ts";

describe("a new cluster", () => {
  test("is previewed with the disks that will be erased", async () => {
    expect(await previewText(new Simulation())).toMatch(
      /c1 +new: installs Talos, erasing \/dev\/sda/,
    );
  });

  test("is bootstrapped although a worker cannot install Talos", async () => {
    const sim = new Simulation({ controlPlane: 1, workers: 1 });
    const fix = sim.inject("installFails", "w1");
    const run = await sim.up();
    expectFailed(run, ["nodes-not-ready", /w1 .*cannot install Talos: no disk matched/]);
    expect(run.changes).toContain("bootstrap c1");
    sim.after("applyConfig w1", fix);
    await converge(sim);
  });

  test("upgrades preinstalled machines without a drain or the cluster-wide lock", async () => {
    const sim = new Simulation({ controlPlane: 2 });
    for (const hostname of ["c1", "c2"]) sim.preinstallTalos(hostname, "v1.12.4");
    expect(disruptionsOf(await converge(sim)).sort()).toEqual(["upgrade c1", "upgrade c2"]);
    expect(sim.cluster.lease).toBeUndefined();
  });

  test.each([0, 1])("comes up on four preinstalled machines (seed %i)", async (seed) => {
    const sim = new Simulation({ workers: 1, seed });
    for (const { hostname } of sim.stack.nodes) sim.preinstallTalos(hostname);
    await converge(sim);
  });

  test.each([1, 2, 3])(
    "a machine that is configured just before call %i is not mistaken for another cluster's",
    async (position) => {
      const sim = new Simulation({ controlPlane: 1 });
      const machine = sim.machine("c1");
      const active = parseConfig(sim.stack.declare().nodes[0]?.machineConfig ?? "");
      const states: string[] = [];
      let calls = 0;
      sim.before(
        () => ++calls === position,
        () => Object.assign(machine, { active }),
      );
      await sim.command(async (context) => {
        states.push(
          (await identify(context, machine)).state,
          (await identify(context, machine)).state,
        );
      });
      expect(states).toEqual([expect.stringMatching(/maintenance|configured/), "configured"]);
    },
  );

  test.each<[object, Reason]>([
    [
      { dataPartition: "sda6" },
      [
        "disk-has-cluster",
        { advice: { action: "wipe-disk", command: expect.stringContaining("wipe disk sda6") } },
      ],
    ],
    // Whoever answers at the address chooses these names, and the user runs the command.
    [
      { dataPartition: "sda6; id" },
      [
        "disk-has-cluster",
        { advice: { action: "wipe-disk", command: expect.stringContaining("disk 'sda6; id' --") } },
      ],
    ],
    [{ disk: "sdb; id" }, { check: "existing-talos", message: "wipe disk 'sdb; id' --" }],
    [{ bootable: false }, ["installation-interrupted"]],
    [{ talosVersion: "v1.9.0" }, ["disk-has-other-talos", "Talos v1.9.0 cannot join"]],
  ])("sends nothing to a preinstalled machine with %o", async (found, reason) => {
    rewriteTalos("existingInstallation", () => ({
      talosVersion: "v1.14.1",
      disk: "sda",
      bootable: true,
      ...found,
    }));
    expectStopped(await new Simulation({ controlPlane: 1 }).up(), reason);
  });
});

test("an empty state adopts a matching cluster without changing it", async () => {
  const sim = Simulation.unmanaged();
  expect((await sim.preview()).shown.adopted).toEqual(["c1", "c2", "c3"]);
  expect((await converge(sim)).changes).toEqual([]);
});

describe("a previously installed node in maintenance mode", () => {
  test.each(["Pulumi's state", "its Node"])(
    "is reinstalled once per generation, even without %s",
    async (lost) => {
      const sim = await smallCluster();
      for (const generation of [2, 3]) {
        sim.wipe("w1");
        sim.wait(120);
        if (lost === "Pulumi's state") sim.losePulumiState();
        else sim.cluster.nodes.delete("w1");
        const advice = `generation in the stack file to ${generation}`;
        expect(await previewText(sim)).toContain(advice);
        expectStopped(await sim.up(), ["blocked", { advice: { action: "reinstall", generation } }]);
        sim.stack.node("w1").generation = generation;
        await converge(sim);
      }
    },
  );

  test("halts the run if it got there by a reboot", async () => {
    const sim = await smallCluster();
    sim.stack.patch("needsReboot");
    sim.after("reboot c1", () => sim.wipe("c1"));
    const run = await sim.up();
    expectFailed(run, ["back-in-maintenance"]);
    expect(run.changes.at(-1)).toBe("reboot c1");
  });
});

describe("a wiped cluster", () => {
  async function wipedCluster() {
    const sim = await smallCluster();
    for (const { hostname } of sim.stack.nodes) sim.wipe(hostname);
    sim.wait(120);
    return sim;
  }

  test("is not mistaken for a new one", async () => {
    const sim = await wipedCluster();
    expect((await sim.preview()).work.actions).toEqual([]);
    expectStopped(await sim.up(), ["blocked", { check: "reinstall" }]);
  });

  test.each(["Pulumi's state", "a snapshot"])(
    "is not bootstrapped again if only %s shows that it existed",
    async (evidence) => {
      const sim = await wipedCluster();
      for (const node of sim.stack.nodes) node.generation = 2;
      if (evidence === "a snapshot") sim.losePulumiState();
      else sim.cluster.snapshots.length = 0;
      const advice = /not bootstrapped again.*restore-a-cluster/s;
      expect(await previewText(sim)).toMatch(advice);
      const run = await sim.up();
      expectFailed(run, ["cluster-existed", { advice: { action: "restore" } }]);
      expect(run.changes).not.toContain("bootstrap c1");
    },
  );
});

test("a run that waits for the API of a cluster without etcd's data advises a restore", async () => {
  const sim = await smallCluster({ workers: 2 });
  sim.wipe("c1");
  sim.wait(120);
  sim.stack.node("c1").generation = 2;
  sim.stack.patch("needsReboot", "w1", "w2");
  expectFailed(await sim.up(), ["api-unavailable", { advice: { action: "restore" } }]);
});

describe("without Pulumi's state or a snapshot", () => {
  async function lostControlPlane() {
    const sim = await smallCluster();
    sim.wipe("c1");
    sim.losePulumiState();
    sim.cluster.snapshots.length = 0;
    sim.wait(120);
    return sim;
  }

  test("no cluster is bootstrapped that the confirmed preview did not show", async () => {
    const sim = await lostControlPlane();
    await sim.preview();
    sim.inject("unreachable", "w1");
    expectFailed(await sim.confirm(), ["bootstrap-not-planned"]);
  });

  test("no empty cluster is bootstrapped under a worker that has joined", async () => {
    const sim = await lostControlPlane();
    expect(await previewText(sim)).toMatch(/w1 joined this cluster before.*not bootstrapped again/);
    expectFailed(await sim.up(), [
      "cluster-existed",
      { fact: "w1 joined this cluster before", advice: { action: "restore" } },
    ]);
    expect((await sim.restore()).outcome).toBe("succeeded");
  });

  test.each<[string, (sim: Simulation) => void]>([
    ["is paused", (sim) => Object.assign(sim.stack.node("w1"), { paused: true })],
    [
      "only answers after the plan",
      (sim) => sim.injectUntil("applyConfig c1", "unreachable", "w1"),
    ],
    [
      "only answers the plan",
      (sim) => sim.after("applyConfig c1", () => sim.inject("unreachable", "w1")),
    ],
  ])("nor if that worker %s", async (_, arrange) => {
    const sim = await lostControlPlane();
    arrange(sim);
    expect((await sim.up()).changes).toEqual(["applyConfig c1 maintenance"]);
  });
});

test("a new node that joins under another hostname fails at once, with both names", async () => {
  const sim = new Simulation({ controlPlane: 1 });
  sim.before("bootstrap", () => {
    rewriteTalos("hostname", () => "talos-abc");
    rewriteNode("c1", (node) => ({ ...node, metadata: { ...node.metadata, name: "talos-abc" } }));
  });
  expectFailed(await sim.up(), ["wrong-hostname", { nodes: ["c1"], about: /^talos-abc/ }]);
});

describe("the preview shows the bootstrap", () => {
  const line = /c1 +bootstraps etcd: a new, empty cluster/;

  test("of a new cluster whose control plane is still booting", async () => {
    const sim = new Simulation({ controlPlane: 1, workers: 1 });
    sim.injectFor(60, "unreachable", "c1");
    expect(await previewText(sim)).toMatch(line);
    expect((await sim.confirm()).outcome).toBe("succeeded");
  });

  test.each(["reachable", "unreachable"])(
    "of %s nodes that a killed run installed",
    async (state) => {
      const sim = new Simulation({ controlPlane: 1 });
      expect(await previewText(sim)).toMatch(line);
      sim.before("bootstrap", () => sim.kill());
      await sim.up();
      if (state === "unreachable") sim.inject("unreachable", "c1");
      expect(await previewText(sim)).toMatch(line);
    },
  );

  test.each(["unreachable", "etcdDown"] as const)(
    "not if c1 merely has the fault %s",
    async (fault) => {
      const sim = await smallCluster({ workers: 0 });
      sim.inject(fault, "c1");
      expect(await previewText(sim)).not.toMatch(line);
    },
  );
});

test("no second cluster is bootstrapped beside an undeclared control plane node", async () => {
  const sim = Simulation.unmanaged({ controlPlane: 1 });
  sim.inject("etcdDown", "c1");
  sim.stack.remove("c1");
  sim.addNode("c2");
  expectFailed(await sim.up(), ["cluster-existed", "nodes that are not declared: c1"]);
});

test("a control plane that replaces the whole old one keeps its version of Kubernetes", async () => {
  const sim = await Simulation.running({ controlPlane: 1, workers: 0 });
  sim.stack.remove("c1");
  sim.addNode("c2");
  sim.stack.kubernetesVersion = "v1.37.0";
  expect((await sim.preview()).prevented.refusals).toMatchObject([
    { check: "kubernetes-upgrade-path", remedies: [{ action: "set-version", version: "v1.35.1" }] },
  ]);
  sim.stack.kubernetesVersion = "v1.35.1";
  expect((await sim.preview()).prevented.refusals).toEqual([]);
});

describe("remove-node", () => {
  test.each(["Ready", "NotReady", "unregistered"])(
    "does not wipe the last replica on a %s node",
    async (state) => {
      const sim = await smallCluster({ storage: "longhorn" });
      sim.cluster.storage.addDetached("single", [sim.machine("w1")]);
      if (state !== "Ready") sim.inject("kubeletDown", "w1");
      sim.wait(120);
      if (state === "unregistered") sim.after("hostname w1", () => sim.cluster.nodes.delete("w1"));
      // "single" is the name of the simulated volume that has only one replica.
      expectStopped(await sim.removeNode("w1", "reset"), ["only-copy", "Longhorn volume single"]);
    },
  );

  test("refuses to break etcd's quorum", async () => {
    const sim = await Simulation.running();
    sim.inject("etcdDown", "c2");
    expectStopped(await sim.removeNode("c3", "reset"), ["removal-loses-quorum"]);
  });

  test("does not wipe another machine at the node's address", async () => {
    const sim = await smallCluster();
    rewriteTalos("hostname", () => "w9");
    expectStopped(await sim.removeNode("w1", "reset"), ["wrong-machine", "is the node w9"]);
    sim.machine("w1").isInOtherCluster = true;
    expectStopped(await sim.removeNode("w1", "reset"), ["wrong-machine", "another cluster"]);
  });

  test("does not wipe the only node that can hold the endpoint's virtual IP", async () => {
    const sim = await Simulation.running();
    sim.stack.patch("removeVirtualIp", "c2", "c3");
    await converge(sim);
    expectStopped(await sim.removeNode("c1", "reset"), [
      "is-endpoint",
      { advice: { action: "redeclare", to: "move-endpoint" } },
    ]);
  });

  describe("for the node whose address is the endpoint", () => {
    const endpoint = { cluster: { controlPlane: { endpoint: "https://192.0.2.11:6443" } } };

    test("refuses a reset", async () => {
      const sim = await Simulation.running({ patches: [endpoint] });
      expectStopped(await sim.removeNode("c1", "reset"), [
        "is-endpoint",
        { advice: { action: "redeclare", to: "move-endpoint" } },
      ]);
    });

    test("warns if the machine is lost", async () => {
      const sim = await Simulation.running({ patches: [endpoint] });
      const warnings: string[] = [];
      sim.user.askConsent = async (plan) => void warnings.push(...plan.warnings);
      sim.inject("powerOff", "c1");
      sim.wait(120);
      expect((await sim.removeNode("c1", "lost")).error).toBe("");
      expect(warnings.join()).toContain("endpoint is the address of c1");
    });
  });

  test("asks for the address of an unknown node", async () => {
    expectStopped(await (await smallCluster()).removeNode("w9", "reset"), ["unknown-node"]);
  });

  test("removes a lost node only once the cluster cannot reach it either", async () => {
    const sim = await Simulation.running();
    sim.inject("unreachable", "c3");
    expectStopped(await sim.removeNode("c3", "lost"), ["not-lost"]);
    sim.inject("powerOff", "c3");
    expectStopped(await sim.removeNode("c3", "lost"), ["not-lost", "its Node is Ready"]);
    sim.wait(120);
    expect((await sim.removeNode("c3", "lost")).error).toBe("");
    expect([sim.cluster.members.length, sim.cluster.nodes.size]).toEqual([2, 2]);
  });
});

describe("without Pulumi's state, a wiped machine is not mistaken for a new one", () => {
  test("if it is a worker, and the control plane is unreachable", async () => {
    const sim = await smallCluster();
    sim.wipe("w1");
    sim.wait(120);
    sim.inject("unreachable", "c1");
    sim.cluster.snapshots.length = 0;
    expectStopped(await targetedUp(sim, "w1"), ["node-absent", "whether it was installed before"]);
  });

  test("if its peers are unreachable, and there is a snapshot", async () => {
    const sim = await Simulation.running();
    sim.wipe("c1");
    sim.wait(120);
    for (const hostname of ["c2", "c3"]) sim.inject("unreachable", hostname);
    expectStopped(await targetedUp(sim, "c1"), ["node-absent", "whether it was installed before"]);
  });
});

describe("a new control plane node is not installed", () => {
  const expectNotInstalled = (sim: Simulation) =>
    expect(sim.machine("c4").stage).toBe("maintenance");

  test("while its disk has another cluster's data", async () => {
    const sim = await Simulation.running();
    sim.addNode("c4").etcdData = "otherCluster";
    sim.preinstallTalos("c4");
    expectStopped(await sim.up(), [
      "disk-has-cluster",
      {
        advice: {
          action: "wipe-disk",
          command: expect.stringMatching(/wipe disk sda5 .*--drop-partition/),
        },
      },
    ]);
    expectNotInstalled(sim);
  });

  test("while an etcd member is down", async () => {
    const sim = await Simulation.running();
    sim.inject("powerOff", "c3");
    sim.addNode("c4");
    expectStopped(await sim.up(), ["node-absent", { nodes: ["c3"] }]);
    expectNotInstalled(sim);
  });

  test("while the lost member that it replaces is still in etcd", async () => {
    const sim = await Simulation.running();
    sim.inject("powerOff", "c3");
    sim.stack.remove("c3");
    sim.addNode("c4");
    expectStopped(await sim.up(), ["undeclared-members", "c3"]);
    expectNotInstalled(sim);
  });
});

describe("an older Talos on the disk is not started", () => {
  test("on a worker that still has a cluster's data", async () => {
    const sim = await smallCluster({ workers: 0 });
    sim.addNode("w1").etcdData = "otherCluster";
    sim.preinstallTalos("w1", "v1.13.3");
    expectStopped(await sim.up(), ["disk-has-other-talos", "v1.13.3"]);
  });

  test("while an unreachable control plane node may run etcd", async () => {
    const sim = new Simulation({ controlPlane: 2 });
    sim.preinstallTalos("c1", "v1.13.3");
    sim.inject("unreachable", "c2");
    expectStopped(await targetedUp(sim, "c1"), [
      "no-answer",
      { waitedFor: "the other control plane nodes" },
    ]);
  });
});

test("a raised generation is used up even if the reinstall fails", async () => {
  const sim = await smallCluster();
  sim.wipe("w1");
  sim.wait(120);
  sim.stack.node("w1").generation = 2;
  sim.inject("installFails", "w1");
  await sim.up();
  sim.wipe("w1");
  sim.heal();
  expectStopped(await sim.up(), ["blocked", { advice: { action: "reinstall", generation: 3 } }]);
});

test("a raised generation is not used up while its node is paused", async () => {
  const sim = await smallCluster();
  sim.wipe("w1");
  sim.wait(120);
  // Without the Node, only Pulumi's state records the generation.
  sim.cluster.nodes.delete("w1");
  Object.assign(sim.stack.node("w1"), { generation: 2, paused: true });
  expect((await converge(sim)).changes).toEqual([]);
  sim.stack.node("w1").paused = false;
  expect((await converge(sim)).changes).toContain("applyConfig w1 maintenance");
});

test("a generation that is lowered and raised again permits no reinstall", async () => {
  const sim = await smallCluster();
  for (const generation of [2, 1]) {
    sim.stack.node("w1").generation = generation;
    await converge(sim);
  }
  sim.wipe("w1");
  sim.wait(120);
  sim.cluster.nodes.delete("w1");
  sim.stack.node("w1").generation = 2;
  expectStopped(await sim.up(), ["blocked", { advice: { action: "reinstall", generation: 3 } }]);
});

test("a machine that returns to maintenance mode is installed only once in a run", async () => {
  const sim = await smallCluster();
  const machine = sim.addNode("w2");
  sim.preinstallTalos("w2", sim.stack.talosVersion);
  // It loses its config just after it has reported that it has started.
  rewriteTalos("services", (services, address) => {
    const hasStarted = services.some(({ name, healthy }) => name === "cri" && healthy);
    if (address === machine.address && hasStarted) {
      machine.wipe({ keepTalos: true });
      sim.cluster.nodes.delete("w2");
      sim.wait(120);
    }
    return services;
  });
  const run = await sim.up();
  expectFailed(run, ["back-in-maintenance"]);
  expect(run.changes).toEqual(["applyConfig w2 maintenance"]);
});

test("Kubernetes is not upgraded once an undeclared etcd member has joined", async () => {
  const sim = await Simulation.running();
  sim.stack.kubernetesVersion = "v1.35.2";
  const stranger = { id: "9", hostname: "c9", address: "192.0.2.19", learner: false };
  sim.before("snapshotEtcd", () =>
    rewriteTalos("etcdMembers", (members) => [...members, stranger]),
  );
  expectStopped(await sim.up(), ["undeclared-members", "c9"]);
});

test("no other node is changed until a reinstalled one runs Talos", async () => {
  const sim = await smallCluster();
  sim.wipe("w1");
  sim.wait(120);
  sim.stack.node("w1").generation = 2;
  sim.stack.patch("sysctl", "c1");
  sim.inject("installFails", "w1");
  expect((await sim.up()).changes).toEqual(["applyConfig w1 maintenance"]);
});

test("a running node does not get another role", async () => {
  const sim = await Simulation.running();
  sim.stack.node("c3").role = "worker";
  expectStopped(await sim.up(), { check: "role" });
});

describe("a node's initial config", () => {
  test.each([
    { hostname: "c1", isUsed: false },
    { hostname: "c1", isUsed: true },
    { hostname: "w1", isUsed: true },
  ])(
    "that halts the boot of $hostname can be corrected (used: $isUsed)",
    async ({ hostname, isUsed }) => {
      const sim = new Simulation({ controlPlane: 1, workers: 1 });
      if (isUsed) sim.preinstallTalos(hostname);
      sim.stack.patch("haltBoot", hostname);
      await sim.up();
      sim.stack.revert("haltBoot");
      await converge(sim);
    },
  );

  test("that halts the boot can be corrected while a peer is in maintenance mode", async () => {
    const sim = new Simulation({ patches: ["haltBoot"] });
    sim.stack.patch("rejected", "c2");
    await sim.up();
    sim.wait(60);
    sim.stack.revert("haltBoot");
    sim.stack.revert("rejected");
    await converge(sim);
  });

  test("is not rolled back once a used worker has joined with it", async () => {
    const sim = await smallCluster({ workers: 0 });
    sim.addNode("w1");
    sim.preinstallTalos("w1", "v1.13.0");
    sim.stack.patch("unknownSysctl", "w1");
    expectFailed(await sim.up(), ["config-ineffective", "vm.unknown has no effect"]);
    expect(sim.machine("w1").active?.isIneffective).toBe(true);
  });

  test("that crashes one of the API servers fails the run", async () => {
    const sim = new Simulation();
    sim.stack.patch("crashApiServer", "c3");
    expect((await sim.up()).outcome).toBe("failed");
  });

  test("that has no effect on a reinstalled node fails the run", async () => {
    const sim = await smallCluster();
    sim.wipe("w1");
    sim.wait(60);
    sim.stack.node("w1").generation++;
    sim.stack.patch("unmatchedVolume", "w1");
    sim.stack.allow = ["check/volume-disk/w1"];
    expectFailed(await sim.up(), ["verification-failed", "no disks matched"]);
  });
});
