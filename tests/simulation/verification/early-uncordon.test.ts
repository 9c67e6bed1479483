/** A rebooted node gets pods again while it awaits its second health check. */
import { expect, test } from "vitest";
import { noAnswer } from "../model/process.ts";
import type { Simulation } from "../simulation.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  giveLeaseToOtherRun,
  smallCluster,
} from "../support/helpers.ts";

/** A cluster with two workers, of which w1 is about to be upgraded. */
async function beforeUpgrade(): Promise<Simulation> {
  const sim = await smallCluster({ workers: 2 });
  sim.stack.node("w1").talosVersion = "v1.14.2";
  return sim;
}

/** Runs `action` ten seconds after the next run has uncordoned w1. */
function afterUncordon(sim: Simulation, action: () => void): void {
  const { uncordons } = sim.machine("w1");
  sim.after(
    () => sim.machine("w1").uncordons > uncordons,
    () => sim.later(10, action),
  );
}

const stateOf = (sim: Simulation) => ({
  isCordoned: sim.isCordoned("w1"),
  isUnverified: sim.recordOf("w1").unverified !== undefined,
});

test.each([
  ["an upgrade", (sim: Simulation) => sim.up()],
  ["phoebe reboot", (sim: Simulation) => sim.reboot("w1")],
])("%s uncordons a node that is still unverified", async (name, run) => {
  const sim = await (name === "an upgrade" ? beforeUpgrade() : smallCluster({ workers: 2 }));
  const states: object[] = [];
  afterUncordon(sim, () => states.push(stateOf(sim)));
  expect((await run(sim)).outcome).toBe("succeeded");
  expect(states).toEqual([{ isCordoned: false, isUnverified: true }]);
});

test("the next node is not drained before the second check", async () => {
  const sim = await beforeUpgrade();
  sim.stack.node("w2").talosVersion = "v1.14.2";
  let drainedAt = 0;
  sim.before("drain w2", () => {
    drainedAt = sim.cluster.scheduler.now;
  });
  await converge(sim);
  expect(drainedAt - sim.machine("w1").readySince).toBeGreaterThan(sim.stack.minReadySeconds);
});

test("a node with a new config stays cordoned, because its rollback would reboot it", async () => {
  const sim = await smallCluster({ workers: 2 });
  sim.stack.patch("needsReboot", "w1");
  const { uncordons } = sim.machine("w1");
  let uncordonedAt = Infinity;
  sim.after(
    () => sim.machine("w1").uncordons > uncordons,
    () => {
      uncordonedAt = sim.cluster.scheduler.now;
    },
  );
  await converge(sim);
  expect(uncordonedAt - sim.machine("w1").readySince).toBeGreaterThan(sim.stack.minReadySeconds);
});

test("a node that fails its second check is cordoned at once, and stays unverified", async () => {
  const sim = await beforeUpgrade();
  sim.stack.node("w2").talosVersion = "v1.14.2";
  const states: object[] = [];
  afterUncordon(sim, () => {
    sim.inject("kubeletDown", "w1");
    sim.later(40, () => states.push(stateOf(sim)));
  });
  const run = await sim.up();
  expectFailed(run, ["verification-failed"]);
  expect(disruptionsOf(run)).toEqual(["drain w1", "upgrade w1"]);
  const failed = { isCordoned: true, isUnverified: true };
  expect([...states, stateOf(sim)]).toEqual([failed, failed]);
});

test("a cordon whose request is lost is sent again", async () => {
  const sim = await beforeUpgrade();
  afterUncordon(sim, () => {
    sim.inject("kubeletDown", "w1");
    sim.before("PATCH /api/v1/nodes/w1", () => {
      throw noAnswer;
    });
  });
  expectFailed(await sim.up(), ["verification-failed"]);
  expect(sim.isCordoned("w1")).toBe(true);
});

test("a node that recovers from a failed second check ends uncordoned", async () => {
  const sim = await beforeUpgrade();
  afterUncordon(sim, () => sim.injectFor(40, "kubeletDown", "w1"));
  await converge(sim);
  expect(stateOf(sim)).toEqual({ isCordoned: false, isUnverified: false });
});

test("a cordon that a user sets meanwhile remains the user's", async () => {
  const sim = await beforeUpgrade();
  afterUncordon(sim, () => {
    sim.cordonByHand("w1");
    sim.injectFor(40, "kubeletDown", "w1");
  });
  await converge(sim);
  expect(sim.isCordoned("w1")).toBe(true);
});

test("a node is not cordoned again once another run has taken the lease", async () => {
  const sim = await beforeUpgrade();
  afterUncordon(sim, () => {
    sim.inject("kubeletDown", "w1");
    giveLeaseToOtherRun(sim);
  });
  expect((await sim.up()).outcome).toBe("failed");
  expect(sim.isCordoned("w1")).toBe(false);
});

test("a node that was not drained is not cordoned when it fails", async () => {
  const sim = await smallCluster({ workers: 0 });
  sim.stack.talosVersion = "v1.14.2";
  const { boots } = sim.machine("c1");
  sim.after(
    () => sim.machine("c1").boots > boots && sim.machine("c1").fullyHealthySince < Infinity,
    () => sim.later(20, () => sim.inject("kubeletDown", "c1")),
  );
  expectFailed(await sim.up(), ["verification-failed"]);
  expect(sim.isCordoned("c1")).toBe(false);
});

test("after a kill, the uncordoned node is verified before another is drained", async () => {
  const sim = await beforeUpgrade();
  sim.stack.node("w2").talosVersion = "v1.14.2";
  afterUncordon(sim, () => sim.kill());
  expect((await sim.up()).outcome).toBe("killed");
  sim.inject("kubeletDown", "w1");
  sim.wait(120);
  const run = await sim.up();
  expect([run.outcome, disruptionsOf(run)]).toEqual(["failed", []]);
});
