/** A reboot while tuppr has an upgrade object, or while Kubernetes updates the CNI. */
import { describe, expect, test } from "vitest";
import { charts } from "../model/releases.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  rewriteApi,
  smallCluster,
} from "../support/helpers.ts";
import { addFluxCni } from "../support/releases.ts";

async function rebootBeside(status: object) {
  const sim = await smallCluster();
  const groupVersion = "tuppr.home-operations.com/v1alpha1";
  const { optionalApis } = sim.cluster;
  optionalApis.set("/apis/tuppr.home-operations.com", { preferredVersion: { groupVersion } });
  optionalApis.set(`/apis/${groupVersion}/talosupgrades`, {
    items: [{ metadata: { name: "a" }, status }],
  });
  sim.stack.patch("needsReboot", "w1");
  return sim.up();
}

test.each([
  { phase: "Draining" },
  { phase: "Unheard" },
  { phase: "Pending", completedNodes: ["c1"] },
])("an upgrade with %j holds the reboot", async (status) => {
  const run = await rebootBeside(status);
  expectFailed(run, ["other-upgrade"]);
  expect(disruptionsOf(run)).toEqual([]);
});

test.each([{}, { phase: "Completed" }])("an upgrade with %j holds nothing", async (status) => {
  expect((await rebootBeside(status)).outcome).toBe("succeeded");
});

describe("while Flux updates the CNI", () => {
  async function withCni() {
    const sim = await Simulation.running({ controlPlane: 1, workers: 2 });
    return { sim, ...addFluxCni(sim) };
  }

  test("an agent that fails on one node holds the others' reboots until its revert", async () => {
    const { sim, roll, nodesWithoutAgent } = await withCni();
    roll("crashing", "w2");
    sim.wait(3600);
    sim.stack.talosVersion = "v1.14.2";
    const run = await sim.up();
    expectFailed(run, ["cni-updating"]);
    expect(run.error).toContain("its new pod does not work on w2");
    expectFailed(await sim.reboot("w1"), ["cni-updating"]);
    expect(nodesWithoutAgent()).toEqual(["w2"]);
    roll("original");
    await converge(sim);
  });

  test("the node whose agent fails may reboot, and others get an edit without a reboot", async () => {
    const { sim, roll } = await withCni();
    roll("crashing", "w2");
    sim.wait(3600);
    expect(disruptionsOf(await sim.reboot("w2"))).toContain("reboot w2");
    sim.stack.patch("kubelet", "w1");
    await converge(sim);
  });

  test("no node reboots until the last new agent is Ready", async () => {
    const { sim, agents, roll, versionOn, nodesWithoutAgent } = await withCni();
    agents.startSeconds = 20;
    roll("harmless", "w2");
    const seen: unknown[] = [];
    sim.before("reboot c1", () =>
      seen.push(sim.cluster.machines.map(versionOn), nodesWithoutAgent()),
    );
    expect((await sim.reboot("c1")).outcome).toBe("succeeded");
    expect(seen).toEqual([Array(3).fill(charts.harmless), []]);
  });

  test("an agent that may have cut off its paused node holds the others' reboots", async () => {
    const { sim, agents, roll } = await withCni();
    agents.startSeconds = 120;
    roll("harmless", "w2");
    sim.wait(10);
    sim.inject("powerOff", "w2");
    sim.stack.node("w2").paused = true;
    sim.wait(900);
    expectFailed(await sim.reboot("c1"), ["cni-updating"]);
  });

  test("an update that only a stopped node holds blocks no reboot", async () => {
    const { sim, roll } = await withCni();
    sim.inject("powerOff", "w2");
    sim.stack.node("w2").paused = true;
    sim.wait(900);
    roll("harmless");
    sim.stack.talosVersion = "v1.14.2";
    expect((await sim.up()).outcome).toBe("succeeded");
  });

  test("if the agent that a stopped node has held back fails, the halt blames its update", async () => {
    const { sim, roll } = await withCni();
    sim.inject("powerOff", "w2");
    sim.stack.node("w2").paused = true;
    sim.wait(900);
    roll("crashing");
    sim.stack.talosVersion = "v1.14.2";
    const { error } = await sim.up();
    expect(error).toMatch(/Revert that update.*1\. The rollout may not be the cause/s);
    roll("original");
    expect((await sim.up()).outcome).toBe("succeeded");
  });

  test("a failing agent also holds the workers' reboots after a restore", async () => {
    const { sim, roll, nodesWithoutAgent } = await withCni();
    roll("crashing", "c1");
    sim.wait(600);
    sim.wipe("c1");
    sim.wait(120);
    expect((await sim.restore()).error).toContain("the CNI's update");
    expect(nodesWithoutAgent()).toEqual(["c1"]);
    roll("original");
    expect((await sim.restore()).outcome).toBe("succeeded");
  });

  test("the strategy OnDelete blocks no reboot", async () => {
    const { sim, agents, roll } = await withCni();
    rewriteApi(/daemonsets$/, (list) => {
      for (const { spec } of list.items) spec.updateStrategy = { type: "OnDelete" };
      return list;
    });
    agents.maxUnavailable = 0;
    roll("harmless", "w2");
    agents.failsOn = ({ hostname }) => hostname === "w2";
    sim.wait(900);
    sim.oracle.report = () => {}; // The model has no such strategy, and sees a failing update.
    expect((await sim.reboot("w1")).outcome).toBe("succeeded");
  });

  test("an agent that fails without any update blocks no reboot", async () => {
    const { sim, agents } = await withCni();
    agents.failsOn = ({ hostname }) => hostname === "w2";
    sim.wait(3600);
    expect((await sim.reboot("w1")).outcome).toBe("succeeded");
  });
});
