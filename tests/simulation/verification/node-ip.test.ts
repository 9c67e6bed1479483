/** A change must not move a Node's InternalIP, as a VPN with a lower address does. */
import { expect, test } from "vitest";
import type { Simulation } from "../simulation.ts";
import { converge, disruptionsOf, expectFailed, smallCluster } from "../support/helpers.ts";

const ownSubnet = { machine: { kubelet: { nodeIP: { validSubnets: ["192.0.2.0/24"] } } } };

/** Gives a worker a VPN once the next run has upgraded it. */
function addVpnWithUpgrade(sim: Simulation, hostname: string): void {
  const vpnAddress = `100.64.0.${hostname.slice(1)}`;
  sim.after(`upgrade ${hostname}`, () => Object.assign(sim.machine(hostname), { vpnAddress }));
}

const nodeIpOf = (sim: Simulation) => sim.nodeObject("w1").status.addresses[0].address;

/** A cluster whose upgrade has moved the address of the first of its two workers. */
async function haltedUpgrade() {
  const sim = await smallCluster({ workers: 2 });
  for (const hostname of ["w1", "w2"]) sim.stack.node(hostname).talosVersion = "v1.14.2";
  addVpnWithUpgrade(sim, "w1");
  return { sim, run: await sim.up() };
}

test("an upgrade that moves the address stops at that node, and so does the next run", async () => {
  const { sim, run } = await haltedUpgrade();
  expectFailed(run, [
    "verification-failed",
    "InternalIP has changed from 192.0.2.21 to 100.64.0.1",
  ]);
  expect(disruptionsOf(run)).toEqual(["drain w1", "upgrade w1"]);
  const again = await sim.up();
  expect([again.outcome, disruptionsOf(again)]).toEqual(["failed", []]);
});

test("the advised subnet brings the address back, and the upgrade completes", async () => {
  const { sim, run } = await haltedUpgrade();
  expectFailed(run, ["verification-failed", { instruction: /validSubnets.*advertisedSubnets/ }]);
  sim.stack.patch(ownSubnet);
  addVpnWithUpgrade(sim, "w2");
  await converge(sim);
  expect(nodeIpOf(sim)).toBe("192.0.2.21");
});

test("the new address can be accepted", async () => {
  const { sim, run } = await haltedUpgrade();
  expectFailed(run, ["verification-failed", { override: "node/w1/node-ip" }]);
  await converge(sim, { allow: ["node/w1/node-ip"] });
});

test("an edit of the kubelet's subnets may move the address", async () => {
  const sim = await smallCluster({ patches: [ownSubnet] });
  sim.machine("w1").vpnAddress = "100.64.0.1";
  sim.stack.revert(ownSubnet, "w1");
  await converge(sim);
  expect(nodeIpOf(sim)).toBe("100.64.0.1");
});

test("a node whose InternalIP was never that of its entry is upgraded", async () => {
  const sim = await smallCluster();
  sim.machine("w1").vpnAddress = "100.64.0.1";
  sim.cluster.reconcile();
  sim.stack.talosVersion = "v1.14.2";
  await converge(sim);
});

test("the address may move to that of the node's entry", async () => {
  const sim = await smallCluster();
  const w1 = sim.machine("w1");
  w1.vpnAddress = "100.64.0.1";
  sim.cluster.reconcile();
  sim.stack.talosVersion = "v1.14.2";
  sim.after("upgrade w1", () => Object.assign(w1, { vpnAddress: w1.address }));
  await converge(sim);
});

test("the rollback of an edit that moves the address still advises the subnets", async () => {
  const sim = await smallCluster();
  const w1 = sim.machine("w1");
  const { active } = w1;
  Object.defineProperty(w1, "vpnAddress", {
    get: () => (w1.active === active ? w1.address : "100.64.0.1"),
  });
  sim.stack.patch({ machine: { kubelet: { extraArgs: { v: "2" } } } }, "w1");
  expectFailed(await sim.up(), ["rolled-back", { instruction: /validSubnets.*advertisedSubnets/ }]);
});
