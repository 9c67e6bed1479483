/** Going back also ends a setting that Talos keeps after its removal, such as an MTU. */
import { describe, expect, test } from "vitest";
import type { Simulation } from "../simulation.ts";
import { converge, expectFailed, smallCluster } from "../support/helpers.ts";
import { defaultTimeouts } from "../support/stack.ts";

const withMtu = (mtu: number) => ({
  machine: { network: { interfaces: [{ interface: "eth0", dhcp: true, mtu }] } },
});
const jumbo = withMtu(9000);
const kept = "keeps the new mtu of eth0";
const rebootsOf = ({ changes }: { changes: readonly string[] }) =>
  changes.filter((each) => each.startsWith("reboot"));

async function withJumboEdit() {
  const sim = await smallCluster({ workers: 2, stack: defaultTimeouts });
  sim.stack.patch(jumbo, "w1");
  return sim;
}

async function expectRestoredByUndo(sim: Simulation) {
  expect(sim.machine("w1").mtu).toBe(9000);
  sim.stack.node("w1").patches = [];
  expect(rebootsOf(await converge(sim))).toEqual(["reboot w1"]);
  expect(sim.machine("w1").mtu).toBe(1500);
  expect((await converge(sim)).changes).toEqual([]);
}

async function afterUselessRollback() {
  const sim = await withJumboEdit();
  sim.cluster.probePods.isCutOff = ({ mtu }) => mtu > 1500;
  expectFailed(await sim.up(), ["rollback-failed", kept]);
  return sim;
}

describe("an undo restores the MTU", () => {
  test("after a successful edit", async () => {
    const sim = await withJumboEdit();
    expect(rebootsOf(await converge(sim))).toEqual([]);
    await expectRestoredByUndo(sim);
  });

  test("after a rollback that has not helped", async () => {
    await expectRestoredByUndo(await afterUselessRollback());
  });

  test.each([
    ["closedTunnelPort", "rolled-back"],
    ["lockOut", "config-reverted"],
  ] as const)("after the edit %s has ended as %s", async (patch, code) => {
    const sim = await withJumboEdit();
    sim.stack.patch(patch, "w1");
    expectFailed(await sim.up(), [code, kept]);
    sim.stack.node("w1").patches = [];
    expect((await sim.status()).verdict).toBe("different");
    await expectRestoredByUndo(sim);
  });

  test("after a kill in try mode", async () => {
    const sim = await withJumboEdit();
    sim.after("applyConfig w1 try", () => sim.kill());
    await sim.up();
    sim.wait(120);
    await expectRestoredByUndo(sim);
  });

  test("after an undo that was killed before its reboot", async () => {
    const sim = await withJumboEdit();
    await converge(sim);
    sim.stack.revert(jumbo, "w1");
    sim.after("applyConfig w1 staged", () => sim.kill());
    await sim.up();
    await expectRestoredByUndo(sim);
  });

  test("on a node that has passed its rollback, and fails a probe only later", async () => {
    const sim = await withJumboEdit();
    sim.stack.patch(jumbo, "w2");
    sim.stack.patch("closedTunnelPort", "w2");
    expectFailed(await sim.up(), ["rolled-back", kept]);
    sim.cluster.probePods.isCutOff = ({ mtu }) => mtu > 1500;
    for (const node of sim.stack.nodes) node.patches = [];
    expect(rebootsOf(await converge(sim))).toEqual(["reboot w1", "reboot w2"]);
  });

  test("together with another edit", async () => {
    const sim = await afterUselessRollback();
    sim.stack.node("w1").patches = [{ machine: { sysctls: { "vm.swappiness": "1" } } }];
    expect(rebootsOf(await converge(sim))).toEqual(["reboot w1"]);
  });
});

test("declaring the earlier MTU after a rollback needs no reboot, nor does removing it", async () => {
  const sim = await afterUselessRollback();
  for (const patches of [[withMtu(1500)], []]) {
    sim.stack.node("w1").patches = patches;
    expect(rebootsOf(await converge(sim))).toEqual([]);
  }
});

test("a node that its MTU cuts off even after try mode has to be restarted by hand", async () => {
  const sim = await withJumboEdit();
  const w1 = sim.machine("w1");
  Object.defineProperty(w1, "isReachable", { get: () => w1.stage !== "down" && w1.mtu === 1500 });
  expect((await sim.up()).error).toMatch(/keeps the new mtu.*restart the machine by hand/s);
  w1.powerCycle();
  sim.wait(300);
  sim.stack.revert(jumbo, "w1");
  expect(rebootsOf(await converge(sim))).toEqual([]);
});

test("a kernel module that could not be loaded leaves nothing to reboot for", async () => {
  const sim = await smallCluster();
  sim.stack.patch("unknownModule", "w1");
  expectFailed(await sim.up(), ["rolled-back", "module not found"]);
  sim.stack.revert("unknownModule", "w1");
  expect(rebootsOf(await converge(sim))).toEqual([]);
});

describe("phoebe reboot during a halt", () => {
  test("promptly cures a node that fails only a probe", async () => {
    const sim = await afterUselessRollback();
    const start = sim.cluster.scheduler.now;
    expect((await sim.reboot("w1")).error).toBe("");
    expect(sim.machine("w1").bootedAt - start).toBeLessThan(120);
    sim.stack.revert(jumbo, "w1");
    expect(rebootsOf(await converge(sim))).toEqual([]);
  });

  test("leaves a healthy node alone while another fails a probe", async () => {
    const run = await (await afterUselessRollback()).reboot("w2");
    expect([run.outcome, rebootsOf(run)]).toEqual(["failed", []]);
  });

  test.each([
    ["w1", "w2"],
    ["w2", "w1"],
  ])("cures %s and then %s if both fail a probe", async (first, second) => {
    const sim = await afterUselessRollback();
    sim.machine("w2").mtu = 9000;
    expect(rebootsOf(await sim.reboot(first))).toEqual([`reboot ${first}`]);
    const run = await sim.reboot(second);
    expect([run.error, rebootsOf(run)]).toEqual(["", [`reboot ${second}`]]);
  });

  test("stops at the first node that it does not cure", async () => {
    const sim = await afterUselessRollback();
    sim.cluster.probePods.isCutOff = () => true;
    expect(rebootsOf(await sim.reboot("c1", "w2"))).toEqual(["reboot c1"]);
  });
});
