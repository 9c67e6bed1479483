/** Tests what the repair of a broken or unverified node may do in an unfinished rollout. */

import { describe, expect, test } from "vitest";
import type { Simulation } from "../simulation.ts";
import { converge, expectFailed, smallCluster } from "../support/helpers.ts";

test.each(["auditTypo", "crashApiServer"] as const)(
  "the repair of a member without etcd (%s) is not left to a downgrade of Kubernetes",
  async (patch) => {
    const sim = await smallCluster({ controlPlane: 3 });
    sim.inject("drainBlocked", "w1");
    expect((await sim.reboot("c1", "w1")).outcome).toBe("failed");
    sim.machine("c2").etcdDownCause = "clock";
    sim.inject("etcdDown", "c2");
    sim.wait(120);
    sim.stack.patch(patch, "c2");
    sim.stack.patch("needsReboot", "c2");
    sim.stack.kubernetesVersion = "v1.35.0";
    const run = await sim.up({ allow: ["downgrade/v1.35.1"] });
    expect([run.outcome, run.steps.at(-1)]).toEqual(["failed", "repair"]);
  },
);

test("a node that has lost its replica goes back although the volume lacks another", async () => {
  const sim = await smallCluster({ storage: "longhorn" });
  sim.inject("losesDiskOnReboot", "w1");
  sim.stack.talosVersion = "v1.14.2";
  expectFailed(await sim.up(), ["verification-failed"]);
  sim.inject("storageError");
  sim.wait(60);
  sim.stack.talosVersion = "v1.14.1";
  expect((await sim.up({ allow: ["downgrade/v1.14.2"] })).changes).toContain("upgrade w1");
});

describe("the edit that has halted the rollout at w1", () => {
  const harmful = "vm.swappiness";
  const has = (sim: Simulation, hostname: string, text: string) =>
    sim.machine(hostname).active?.text.includes(text) === true;

  /** The sysctl breaks a driver, unless the node has a label too. */
  async function halted(prepare?: (sim: Simulation) => Promise<void>) {
    const sim = await smallCluster({ workers: 2 });
    sim.cluster.workloads.add("DaemonSet", "driver", {
      failsOn: ({ hostname }) => has(sim, hostname, harmful) && !has(sim, hostname, "rack"),
    });
    sim.wait(60);
    await prepare?.(sim);
    sim.stack.patch("sysctl", "w1", "w2");
    expectFailed(await sim.up(), ["halted"]);
    return sim;
  }

  async function withUnverifiedNode() {
    const sim = await halted(async (each) => {
      each.after("reboot w2", () => each.kill());
      expect((await each.reboot("w2")).outcome).toBe("killed");
      each.wait(600);
      each.stack.node("w2").paused = true;
    });
    sim.stack.node("w2").paused = false;
    return sim;
  }

  async function withBrokenNode() {
    const sim = await halted();
    sim.drift("w2", "crashKubelet");
    sim.wait(120);
    return sim;
  }

  test("does not reach a node that is unverified, which is verified without it", async () => {
    const sim = await withUnverifiedNode();
    expectFailed(await sim.up(), ["halted"]);
    expect([has(sim, "w2", harmful), sim.isCordoned("w2")]).toEqual([false, false]);
  });

  test("does not reach a broken node, which gets its own fix", async () => {
    const sim = await withBrokenNode();
    expectFailed(await sim.up(), ["halted"]);
    expect([has(sim, "w2", harmful), has(sim, "w2", "unknown-flag")]).toEqual([false, false]);
  });

  test("does not reach a broken node that has no other edit", async () => {
    const sim = await halted();
    sim.inject("kubeletDown", "w2");
    sim.wait(120);
    const run = await sim.up();
    expectFailed(run, ["halted"]);
    expect([run.changes, run.plan?.shown.halt]).toEqual([[], { heldBack: ["w2"] }]);
  });

  test("reaches a broken node that needs it, once w1 is fixed", async () => {
    const sim = await smallCluster({ workers: 2 });
    sim.cluster.workloads.add("DaemonSet", "driver", {
      on: ["w1"],
      failsOn: () => has(sim, "w1", harmful) && !has(sim, "w1", "rack"),
    });
    sim.wait(60);
    sim.stack.patch("sysctl", "w1", "w2");
    expectFailed(await sim.up(), ["halted"]);
    sim.injectUntil("applyConfig w2 no-reboot", "kubeletDown", "w2");
    sim.wait(120);
    sim.stack.patch("label", "w1");
    await converge(sim);
  });

  test.each([
    ["unverified", withUnverifiedNode],
    ["broken", withBrokenNode],
  ])("can be undone or fixed beside a node that is %s", async (_, create) => {
    const undone = await create();
    undone.stack.revert("sysctl");
    await converge(undone);
    const fixed = await create();
    fixed.stack.patch("label", "w1", "w2");
    await converge(fixed);
  });
});

test("a part of an edit that was rolled back is no fix for a later halt", async () => {
  const sim = await smallCluster({ controlPlane: 3 });
  const app = sim.cluster.workloads.add("DaemonSet", "driver");
  sim.wait(60);
  sim.stack.patch("label", "c1", "c2");
  sim.stack.patch("kubelet", "c3");
  sim.stack.patch("unknownSysctl", "c3");
  expectFailed(await sim.up(), ["rolled-back"]);
  app.failsOn = ({ hostname }) => hostname === "c1";
  sim.cluster.reconcile();
  sim.wait(600);
  expectFailed(await sim.up(), ["halted"]);
  sim.stack.patch("kubelet", "c1");
  expect((await sim.up()).changes).toEqual([]);
});
