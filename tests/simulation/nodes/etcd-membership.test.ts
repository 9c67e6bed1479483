/** Creation, restore and membership on Talos 1.15, which has no etcd service before it joins. */
import { expect, test } from "vitest";
import { Simulation } from "../simulation.ts";
import { converge, expectFailed, expectSuccess, rewriteTalos } from "../support/helpers.ts";

const stack = { talosVersion: "v1.15.0" };
const membersOf = ({ cluster }: Simulation) =>
  cluster.members.map(({ machine }) => machine.hostname);

function loseQuorum(sim: Simulation) {
  sim.wipe("c1");
  sim.wipe("c2");
  sim.wait(120);
}

test("a cluster is created, with one bootstrap", async () => {
  const sim = new Simulation({ workers: 1, stack });
  const { changes } = await converge(sim);
  expect(changes.filter((change) => change.startsWith("bootstrap"))).toEqual(["bootstrap c1"]);
  expect(membersOf(sim).sort()).toEqual(["c1", "c2", "c3"]);
});

test.each([
  ["has not mounted its disk", { phase: "preparing" }],
  ["has been bootstrapped, and still pulls etcd's image", { phase: "member" }],
  ["was a learner of a cluster", { phase: "joining", memberID: "1" }],
  ["reports no membership", undefined],
])("no cluster is bootstrapped while a node %s", async (_, membership) => {
  const sim = new Simulation({ stack });
  rewriteTalos("etcdMembership", (own, address) =>
    sim.machine("c3").isAt(address) ? membership : own,
  );
  const run = await sim.up();
  expectFailed(run, ["etcd-data-unknown"]);
  expect(run.changes).not.toContain("bootstrap c1");
});

test("a restore works after an upgrade from 1.14", async () => {
  const sim = await Simulation.running({ workers: 1 });
  Object.assign(sim.stack, stack);
  await converge(sim);
  await expectSuccess(sim, sim.restore({ replace: true }));
  expect(membersOf(sim).sort()).toEqual(["c1", "c2", "c3"]);
});

test("a restore that has ended between its wipes and its bootstrap is finished", async () => {
  const sim = await Simulation.running({ workers: 1, stack });
  loseQuorum(sim);
  sim.before("etcdMembership c1", () => sim.kill());
  expect((await sim.restore()).outcome).toBe("killed");
  expect(sim.machine("c3").etcdData).toBeUndefined();
  await expectSuccess(sim, sim.restore());
  await converge(sim);
});

test("a cluster that has never been bootstrapped is reset", async () => {
  const sim = new Simulation({ controlPlane: 1, stack });
  sim.before("bootstrap", () => sim.kill());
  await sim.up();
  await expectSuccess(sim, sim.reset());
  expect(sim.machine("c1").stage).toBe("maintenance");
});

test("a control plane node is added, and removed again", async () => {
  const sim = await Simulation.running({ stack });
  sim.addNode("c4");
  sim.wait(120);
  await converge(sim);
  expect(membersOf(sim)).toContain("c4");
  await expectSuccess(sim, sim.removeNode("c4", "reset"));
  expect(membersOf(sim)).not.toContain("c4");
});
