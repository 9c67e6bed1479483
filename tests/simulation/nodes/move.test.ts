/** Two runs move a node: the first adds the new address, and the second drops the old one. */

import { describe, expect, test } from "vitest";
import { virtualIp } from "../model/machine-config.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  expectStopped,
  killUpAfter,
  previewText,
  smallCluster,
} from "../support/helpers.ts";
import { dhcp, etcdIn, kubeletIn, setPatches, staticLink } from "../support/links.ts";

const withoutDhcp = {
  machine: { network: { interfaces: [{ interface: "eth0", vip: { ip: virtualIp } }] } },
};

/** Declares a node's entry and its static addresses. */
function declare(sim: Simulation, hostname: string, address: string, ...others: string[]): void {
  const base = hostname.startsWith("c") ? [withoutDhcp] : [];
  Object.assign(sim.stack.node(hostname), {
    address,
    patches: [...base, staticLink(address, ...others)],
  });
}

async function expectSettled(sim: Simulation) {
  expect(sim.cluster.machines.filter(({ network }) => network.hasStaleAddress)).toEqual([]);
  expect((await converge(sim)).changes).toEqual([]);
}

test.each([
  ["a worker", 1, "w1"],
  ["the only control plane node", 1, "c1"],
  ["one of three control plane nodes", 3, "c2"],
])("%s reboots once, when it drops its old address", async (_, controlPlane, hostname) => {
  const sim = await smallCluster({ controlPlane });
  declare(sim, hostname, sim.machine(hostname).address, "192.0.2.50");
  expect(disruptionsOf(await converge(sim))).toEqual([]);

  declare(sim, hostname, "192.0.2.50");
  expect(await previewText(sim)).toMatch(/needs a reboot.*phoebe\s+talosconfig/s);
  expect(disruptionsOf(await converge(sim))).toEqual([`drain ${hostname}`, `reboot ${hostname}`]);
  await expectSettled(sim);
});

test("a control plane node that moves still tries the rest of its edit", async () => {
  const sim = await smallCluster({ controlPlane: 3 });
  declare(sim, "c2", "192.0.2.12", "192.0.2.50");
  await converge(sim);
  declare(sim, "c2", "192.0.2.50");
  sim.stack.patch("lockOut", "c2");
  expectFailed(await sim.up(), ["config-reverted"]);
  sim.stack.revert("lockOut");
  sim.stack.patch("network", "c2");
  await converge(sim);
});

test("a lower address needs the override in the first run, and a reboot in the second", async () => {
  const sim = await smallCluster({ controlPlane: 3 });
  declare(sim, "c2", "192.0.2.12", "192.0.2.5");
  expectFailed(await sim.up(), ["rolled-back", { override: "node/c2/node-ip" }]);
  await converge(sim, { allow: ["node/c2/node-ip"] });
  declare(sim, "c2", "192.0.2.5");
  expect(disruptionsOf(await converge(sim))).toEqual(["drain c2", "reboot c2"]);
  await expectSettled(sim);
});

describe("a lower address for a control plane node with both filters", () => {
  const filters = [kubeletIn("192.0.2.0/24"), etcdIn("192.0.2.0/24")];
  async function withSecondAddress() {
    const sim = await smallCluster({ controlPlane: 3 });
    sim.stack.node("c2").patches = [...filters];
    await converge(sim);
    declare(sim, "c2", "192.0.2.12", "192.0.2.5");
    sim.stack.node("c2").patches.push(...filters);
    return sim;
  }

  test("stops the first run if the kubelet takes it, because etcd does not listen there", async () => {
    const sim = await withSecondAddress();
    const run = await sim.up({ allow: ["node/c2/node-ip"] });
    expectFailed(run, ["not-rolled-back", "connect to etcd"]);
  });

  test("needs no override if the first run excludes it for the kubelet", async () => {
    const sim = await withSecondAddress();
    const nodeIP = { validSubnets: ["192.0.2.0/24", "!192.0.2.5/32"] };
    sim.stack.patch({ machine: { kubelet: { nodeIP } } }, "c2");
    expect(disruptionsOf(await converge(sim))).toEqual([]);
    declare(sim, "c2", "192.0.2.5");
    sim.stack.node("c2").patches.push(...filters);
    expect(disruptionsOf(await converge(sim))).toEqual(["drain c2", "reboot c2"]);
    await expectSettled(sim);
  });
});

test("a node that leaves DHCP for another address reboots", async () => {
  const sim = await smallCluster();
  sim.stack.node("w1").patches = [dhcp, staticLink("192.0.2.50")];
  await converge(sim);
  declare(sim, "w1", "192.0.2.50");
  await converge(sim);
  await expectSettled(sim);
});

test("a node that keeps its address on the way to DHCP and back does not reboot", async () => {
  const sim = await smallCluster();
  for (const patches of [[staticLink("192.0.2.21")], []]) {
    sim.stack.node("w1").patches = patches;
    expect(disruptionsOf(await converge(sim))).toEqual([]);
  }
});

test("the whole control plane moves to another subnet, with both filters", async () => {
  const sim = await Simulation.running();
  const within = (net: string) => [withoutDhcp, kubeletIn(`${net}.0/24`), etcdIn(`${net}.0/24`)];
  setPatches(sim, (n) => [staticLink(`192.0.2.${n}`, `100.64.0.${n}`), ...within("192.0.2")]);
  await converge(sim);
  for (const node of sim.stack.nodes) node.address = node.address.replace("192.0.2", "100.64.0");
  setPatches(sim, (n) => [staticLink(`100.64.0.${n}`), ...within("100.64.0")]);
  await converge(sim);
  await expectSettled(sim);
});

test("a filter that moves the kubelet reboots the node, although its entry stays", async () => {
  const sim = await smallCluster();
  const both = staticLink("192.0.2.21", "198.51.100.21");
  sim.stack.node("w1").patches = [both];
  await converge(sim);
  sim.stack.patch(kubeletIn("198.51.100.0/24"), "w1");
  expect(disruptionsOf(await converge(sim))).toEqual(["drain w1", "reboot w1"]);
});

test.each(["applyConfig w1 try", "applyConfig w1 staged", "reboot w1"])(
  "the second run is completed after a kill at %s",
  async (call) => {
    const sim = await smallCluster();
    declare(sim, "w1", "192.0.2.21", "192.0.2.50");
    await converge(sim);
    declare(sim, "w1", "192.0.2.50");
    await killUpAfter(sim, call);
    await converge(sim);
    await expectSettled(sim);
  },
);

test.each([0, 1])(
  "a killed move with an upgrade is completed, beside %i workers",
  async (workers) => {
    const sim = await smallCluster({ workers });
    declare(sim, "c1", "192.0.2.11", "192.0.2.50");
    await converge(sim);
    declare(sim, "c1", "192.0.2.50");
    sim.stack.talosVersion = "v1.14.2";
    await killUpAfter(sim, "applyConfig c1 staged");
    await converge(sim);
    await expectSettled(sim);
  },
);

test("a node reboots when it drops an address that only its CNI still uses", async () => {
  const sim = await smallCluster();
  declare(sim, "w1", "192.0.2.21", "198.51.100.21");
  await converge(sim);
  declare(sim, "w1", "198.51.100.21", "192.0.2.21", "192.0.2.5");
  await converge(sim, { allow: ["node/w1/node-ip"] });
  declare(sim, "w1", "198.51.100.21", "192.0.2.5");
  await converge(sim);
  await expectSettled(sim);
});

test("a node that was moved by hand is rebooted", async () => {
  const sim = await smallCluster();
  sim.drift("w1", staticLink("192.0.2.50"));
  sim.wait(60);
  declare(sim, "w1", "192.0.2.50");
  expect(await previewText(sim)).toContain("it has a new address: reboots");
  expect(disruptionsOf(await converge(sim))).toEqual(["drain w1", "reboot w1"]);
  await expectSettled(sim);
});

test("an entry that changes to another of the node's addresses reboots nothing", async () => {
  const sim = await smallCluster();
  declare(sim, "w1", "192.0.2.21", "198.51.100.21");
  await converge(sim);
  sim.stack.node("w1").address = "198.51.100.21";
  expect(disruptionsOf(await converge(sim))).toEqual([]);
});

test.each([
  ["static", [staticLink("192.0.2.11", "192.0.2.50")]],
  ["DHCP", [dhcp, staticLink("192.0.2.50")]],
])("an old %s address is not dropped while it is the cluster's endpoint", async (_, both) => {
  const endpoint = { cluster: { controlPlane: { endpoint: "https://192.0.2.11:6443" } } };
  const sim = await smallCluster({ patches: [endpoint] });
  for (const patch of both) sim.stack.patch(patch, "c1");
  await converge(sim);
  declare(sim, "c1", "192.0.2.50");
  sim.stack.patch(endpoint, "c1");
  expectStopped(await sim.up(), { check: "lost-address", message: "the cluster's endpoint" });
});
