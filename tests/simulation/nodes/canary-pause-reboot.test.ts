/**
 * Tests canaries (nodes with their own, newer `talosVersion`), paused nodes (which phoebe does not
 * change) and `phoebe reboot`. Clusters start at Talos v1.14.1 and Kubernetes v1.35.1.
 */
import { describe, expect, test } from "vitest";
import { Simulation } from "../simulation.ts";
import {
  afterPlanning,
  converge,
  disruptionsOf,
  expectStopped,
  expectSuccess,
  previewText,
  type Reason,
  smallCluster,
} from "../support/helpers.ts";
import type { RunResult } from "../support/user.ts";

/** The nodes that a run rebooted or upgraded, in order. */
const rebootedBy = (run: RunResult) =>
  disruptionsOf(run)
    .filter((call) => !call.startsWith("drain"))
    .map((call) => call.split(" ")[1]);

describe("a canary", () => {
  test.each(["w1", "c2"])("%s is upgraded alone, and not again with the rest", async (canary) => {
    const sim = await Simulation.running({ workers: 1 });
    sim.stack.node(canary).talosVersion = "v1.15.0";
    expect(rebootedBy(await converge(sim))).toEqual([canary]);

    sim.stack.node(canary).talosVersion = undefined;
    sim.stack.talosVersion = "v1.15.0";
    const rest = ["c1", "c2", "c3", "w1"].filter((hostname) => hostname !== canary);
    expect(rebootedBy(await converge(sim))).toEqual(rest);
  });

  test("is not downgraded when its talosVersion is removed", async () => {
    const sim = await smallCluster();
    sim.stack.node("w1").talosVersion = "v1.14.2";
    await converge(sim);
    sim.stack.node("w1").talosVersion = undefined;
    expectStopped(await sim.up(), [
      "blocked",
      { advice: { action: "set-version", key: "talosVersion" } },
    ]);
  });

  test("is not downgraded even if it was unreachable during planning", async () => {
    const sim = await smallCluster();
    sim.stack.node("w1").talosVersion = "v1.14.2";
    await converge(sim);
    sim.stack.node("w1").talosVersion = undefined;
    afterPlanning(sim, sim.inject("unreachable", "w1"));
    expectStopped(await sim.up(), ["blocked", { check: "newer-version" }]);
  });

  test("that does not come back halts the rest", async () => {
    const sim = await smallCluster();
    sim.inject("hangsOnReboot", "w1");
    sim.stack.node("w1").talosVersion = "v1.14.2";
    await sim.up();
    sim.stack.talosVersion = "v1.14.2";
    expectStopped(await sim.up(), ["preflight", "w1"]);
  });
});

test("a control plane node cannot join with an older minor version of Talos", async () => {
  const sim = await smallCluster();
  sim.addNode("c2");
  sim.stack.node("c2").talosVersion = "v1.13.3";
  expectStopped(await sim.up(), { check: "talos-skew" });
});

describe("pausing a node", () => {
  test("is suggested at once for a switched-off worker, by the preview and by up", async () => {
    const sim = await smallCluster();
    sim.inject("powerOff", "w1");
    sim.stack.patch("sysctl");
    expect(await previewText(sim)).toMatch(/w1: unreachable.*paused: true/);
    expect((await sim.up()).log[0]).toMatch(/w1.*paused: true/);
  });

  test("shows what a switched-off worker is missing, and lets it catch up", async () => {
    const sim = await smallCluster({ workers: 2 });
    sim.inject("powerOff", "w1");
    sim.stack.node("w1").paused = true;
    Object.assign(sim.stack, { talosVersion: "v1.14.2", kubernetesVersion: "v1.36.0" });
    sim.stack.patch("sysctl");
    await converge(sim);
    expect(await previewText(sim)).toMatch(
      /w1 +paused; pending: Talos 1.14.1 → 1.14.2.*kubelet 1.35.1 → 1.36.0; unreachable/,
    );

    sim.heal();
    expect(await previewText(sim)).toMatch(/w1 +paused; pending: Talos.*pending: config/);
    sim.stack.node("w1").paused = false;
    expect(rebootedBy(await converge(sim))).toEqual(["w1"]);
  });

  test("makes an offline preview say that it cannot tell what the node missed", async () => {
    const sim = await smallCluster();
    sim.stack.node("w1").paused = true;
    sim.stack.patch("needsReboot");
    await converge(sim);

    sim.stack.node("w1").paused = false;
    for (const hostname of ["c1", "w1"]) sim.inject("unreachable", hostname);
    expect(await previewText(sim)).toContain("w1: it was paused");
  });

  test("does not let a control plane node fall two minor versions behind", async () => {
    const sim = await Simulation.running();
    sim.stack.node("c3").paused = true;
    sim.stack.talosVersion = "v1.15.0";
    await converge(sim);
    sim.stack.talosVersion = "v1.16.0";
    expectStopped(await sim.up(), { check: "talos-skew" });
  });
});

describe("phoebe reboot", () => {
  test("reboots all unpaused nodes, and applies no edit or staged config", async () => {
    const sim = await Simulation.running({ workers: 2, storage: "longhorn" });
    sim.stack.node("w1").paused = true;
    sim.stack.patch("sysctl");
    sim.drift("w2", "crashKubelet", "staged");
    expect(rebootedBy(await expectSuccess(sim, sim.reboot()))).toEqual(["c1", "c2", "c3", "w2"]);
    sim.stack.revert("sysctl");
    expect(sim.differences()).toEqual([]);
  });

  test.each<[string, Reason]>([
    ["w9", "Unknown node w9"],
    ["w1", ["paused"]],
  ])("refuses %s before it reboots another node", async (hostname, reason) => {
    const sim = await smallCluster();
    sim.stack.node("w1").paused = true;
    expectStopped(await sim.reboot("c1", hostname), reason);
  });

  test("refuses a control plane node that is declared as a worker", async () => {
    const sim = await Simulation.running();
    sim.stack.node("c3").role = "worker";
    expectStopped(await sim.reboot("c3"), ["refused", { check: "role" }]);
  });

  test("stops at a node that fails verification, and stays halted", async () => {
    const sim = await Simulation.running();
    sim.inject("losesDiskOnReboot", "c1");
    expect(rebootedBy(await sim.reboot())).toEqual(["c1"]);
    expectStopped(await sim.reboot("c2"), ["halted", /c1.*has not passed verification/]);
  });

  test.each(["drain c1", "reboot c1"])("uncordons the node after a kill at %s", async (call) => {
    const sim = await Simulation.running({ storage: "longhorn" });
    sim.after(call, () => sim.kill());
    await sim.reboot();
    expect(rebootedBy(await expectSuccess(sim, sim.reboot("c2")))).toEqual(["c2"]);
    expect(sim.isCordoned("c1")).toBe(false);
  });
});
