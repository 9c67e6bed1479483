/** An installation is a change like any other, which is compared, blamed and reverted. */

import { describe, expect, test } from "vitest";
import type { Machine } from "../model/machine.ts";
import type { Simulation } from "../simulation.ts";
import { converge, expectFailed, expectStopped } from "../support/helpers.ts";
import { has, having, movePods, storyCluster } from "../support/stories.ts";

function addLike(sim: Simulation, hostname: string, model: string): void {
  sim.addNode(hostname);
  sim.stack.node(hostname).patches = [...sim.stack.node(model).patches];
  sim.wait(120);
}

test.each([true, false])(
  "one run undoes a commit with a harmful edit (and a new node: %s)",
  async (addsNode) => {
    const sim = await storyCluster({ workers: 1 });
    sim.cluster.loadBalancers.push({
      name: "gateway",
      ip: "192.0.2.200",
      answers: () => having(sim, "network").length === 0,
      hasReadyPod: () => true,
    });
    sim.stack.patch("network", "w1");
    if (addsNode) addLike(sim, "w2", "w1");
    expectFailed(await sim.up(), ["halted"]);
    sim.stack.revert("network");
    await converge(sim);
  },
);

test("an undo reaches a node that was installed with the edit before any halt", async () => {
  const sim = await storyCluster({ workers: 1 });
  let isCut = false;
  sim.cluster.loadBalancers.push({
    name: "gateway",
    ip: "192.0.2.200",
    answers: () => !isCut || having(sim, "network").length === 0,
    hasReadyPod: () => true,
  });
  sim.stack.patch("network", "w1");
  addLike(sim, "w2", "w1");
  sim.after("applyConfig w2", () => (isCut = true));
  expectFailed(await sim.up(), ["halted"]);
  expect(having(sim, "network")).toEqual(["w1", "w2"]);
  sim.stack.revert("network");
  await converge(sim);
});

test.each(["w4", "w3"])(
  "a DaemonSet that crashes only on %s halts the rollout, until the edit is undone",
  async (hostname) => {
    const sim = await storyCluster();
    if (hostname === "w4") addLike(sim, "w4", "w1");
    sim.stack.patch("breakPodsLive", hostname);
    expectFailed(await sim.up(), ["halted", { nodes: [hostname], fact: "apps/agent" }]);
    expectFailed(await sim.up(), ["halted"]);
    sim.stack.revert("breakPodsLive");
    await converge(sim);
  },
);

test("a DaemonSet that crashes on a reinstalled node halts the rollout", async () => {
  const sim = await storyCluster();
  sim.wipe("w3");
  sim.wait(600);
  sim.stack.node("w3").generation++;
  sim.stack.patch("breakPodsLive", "w3");
  expectFailed(await sim.up(), ["halted", "apps/agent"]);
});

test("a DaemonSet that was already failing on another node may fail on a new one", async () => {
  const sim = await storyCluster();
  sim.cluster.workloads.add("DaemonSet", "gpu", { failsOn: ({ hostname }) => hostname !== "w1" });
  sim.wait(600);
  addLike(sim, "w4", "w1");
  await converge(sim);
});

describe("during a halt, a new node", () => {
  async function halted() {
    const sim = await storyCluster({ workers: 1 });
    sim.stack.patch("breakPodsLive", "w1");
    expectFailed(await sim.up(), ["halted"]);
    return sim;
  }

  test("is not installed with the edit that has caused it", async () => {
    const sim = await halted();
    addLike(sim, "w2", "w1");
    expectStopped(await sim.up(), ["halted"]);
  });

  test("is installed without that edit", async () => {
    const sim = await halted();
    addLike(sim, "w2", "c1");
    expectFailed(await sim.up(), ["halted"]);
    expect(sim.nodeObject("w2")).toBeDefined();
  });
});

/** An edit of both workers has crashed a pod on w1. The patch `sysctl` is a fix. */
async function haltedWithW2Replaced() {
  const sim = await storyCluster({ workers: 2 });
  sim.cluster.workloads.add("DaemonSet", "driver", {
    failsOn: (machine) => has(machine, "network") && !has(machine, "sysctl"),
  });
  sim.wait(60);
  sim.stack.patch("network", "w1", "w2");
  expectFailed(await sim.up(), ["halted"]);
  sim.wipe("w2");
  sim.stack.node("w2").generation++;
  sim.wait(120);
  return sim;
}

test.each([
  ["label", "failed", ["w1"]],
  ["sysctl", "succeeded", ["w1", "w2"]],
] as const)(
  "a replaced node waits until the live edit %s has cured the halted node",
  async (edit, outcome, reached) => {
    const sim = await haltedWithW2Replaced();
    sim.stack.patch(edit, "w1", "w2");
    expect((await sim.up()).outcome).toBe(outcome);
    expect(having(sim, "network")).toEqual(reached);
  },
);

describe.each(["kubelet", "needsReboot"] as const)(
  "if the halted node gets the disruptive edit %s, a replaced node",
  (edit) => {
    /** Runs until the edit waits for w2, and then pauses w2 for one run, as the stop advises. */
    async function tryOnHalted(...others: "sysctl"[]) {
      const sim = await haltedWithW2Replaced();
      for (const patch of [edit, ...others]) sim.stack.patch(patch, "w1", "w2");
      const run = await sim.up();
      expectStopped(run, ["peer-down"]);
      expect(run.error).toContain("To continue without w2, set paused: true");
      expect(sim.history()).toContain("its installation has an edit that may have halted");
      sim.stack.node("w2").paused = true;
      await sim.up();
      sim.stack.node("w2").paused = false;
      return sim;
    }

    test("is installed once that edit has cured the halted node", async () => {
      const sim = await tryOnHalted("sysctl");
      expect(having(sim, "network")).toEqual(["w1"]);
      await converge(sim);
    });

    test("is not installed if that edit is no fix, until the cause is undone", async () => {
      const sim = await tryOnHalted();
      expectStopped(await sim.up(), ["halted"]);
      expect(having(sim, "network")).toEqual(["w1"]);
      sim.stack.revert("network");
      await converge(sim);
    });

    test("is installed in the same run if the cause is undone too", async () => {
      const sim = await haltedWithW2Replaced();
      sim.stack.patch(edit, "w1", "w2");
      sim.stack.revert("network");
      await converge(sim);
    });
  },
);

test("a replaced node waits while the halted node is paused", async () => {
  const sim = await haltedWithW2Replaced();
  sim.stack.node("w1").paused = true;
  expectStopped(await sim.up(), ["halted"]);
});

test("a replaced node waits although the failed pod has moved to it, and is down with it", async () => {
  const sim = await storyCluster({ workers: 2 });
  const failsOn = (machine: Machine) => has(machine, "network");
  const shop = sim.cluster.workloads.add("Deployment", "shop", { on: ["w1"], failsOn });
  sim.wait(60);
  sim.stack.patch("network", "w1", "w2");
  expectFailed(await sim.up(), ["halted"]);
  sim.cordonByHand("c1");
  movePods(sim, shop, "w1");
  sim.uncordonByHand("c1");
  sim.wipe("w2");
  sim.stack.node("w2").generation++;
  sim.wait(120);

  expectStopped(await sim.up(), ["halted"]);
  expect(having(sim, "network")).toEqual(["w1"]);
  sim.stack.revert("network");
  await converge(sim);
});
