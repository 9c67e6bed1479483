/** A node keeps the links and addresses that it had, unless the edit says otherwise. */

import { describe, expect, test } from "vitest";
import { virtualIp } from "../model/machine-config.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  expectFailed,
  smallCluster,
  statusText,
  upgradedBy,
} from "../support/helpers.ts";
import {
  dhcp,
  documentOf,
  etcdIn,
  kubeletIn,
  setPatches,
  withAddresses,
} from "../support/links.ts";

const mac = "02:00:00:00:00:02";
const card = { id: "enp5s0", type: "ether", hardwareAddr: mac, linkState: true };
const alias = (name: string, match: string) =>
  documentOf("LinkAliasConfig", name, { selector: { match } });
const storageOn = (link: string, number: string) => [
  dhcp,
  documentOf("LinkConfig", link, withAddresses(`198.51.100.${number}`)),
];

/** A cluster whose second card has another name, or is gone, in every later version of Talos. */
async function withStorageCard(laterName?: string) {
  const sim = await smallCluster();
  for (const machine of sim.cluster.machines) {
    const [first] = machine.links;
    const later = laterName ? [first, { ...card, id: laterName }] : [first];
    const get = () => (machine.image.talosVersion === "v1.14.1" ? [first, card] : later);
    Object.defineProperty(machine, "links", { get });
  }
  setPatches(sim, (number) => storageOn("enp5s0", number));
  await converge(sim);
  return sim;
}

const selectStorageByMac = (sim: Simulation) =>
  setPatches(sim, (number) => [
    alias("storage", `mac(link.hardware_addr) == "${mac}"`),
    ...storageOn("storage", number),
  ]);

describe("an upgrade that renames a card", () => {
  async function halted() {
    const sim = await withStorageCard("enp5s0np0");
    sim.stack.talosVersion = "v1.14.2";
    return { sim, run: await sim.up() };
  }

  test("stops at the first node, and so does the next run", async () => {
    const { sim, run } = await halted();
    expectFailed(run, ["verification-failed", /lacks the link enp5s0 .* enp5s0np0 \(02:/]);
    expectFailed(run, ["verification-failed", "lacks the address 198.51.100.11"]);
    const again = await sim.up();
    expect([upgradedBy(run), again.outcome, upgradedBy(again)]).toEqual([["c1"], "failed", []]);
  });

  test("completes with the advised selector", async () => {
    const { sim, run } = await halted();
    expectFailed(run, ["verification-failed", { instruction: /by its MAC address/ }]);
    selectStorageByMac(sim);
    await converge(sim);
    expect(sim.machine("w1").addresses).toContain("198.51.100.21/24");
  });

  test("can be reverted", async () => {
    const { sim } = await halted();
    sim.stack.talosVersion = "v1.14.1";
    await converge(sim, { allow: ["downgrade/v1.14.2"] });
  });

  test("passes if the same run selects the card", async () => {
    const sim = await withStorageCard("enp5s0np0");
    sim.stack.talosVersion = "v1.14.2";
    selectStorageByMac(sim);
    await converge(sim);
  });

  test.each([
    ["", "v1.35.1"],
    [", after a Kubernetes upgrade", "v1.35.2"],
  ])("stops if the same run first configures the card%s", async (_, kubernetesVersion) => {
    const sim = await withStorageCard("enp5s0np0");
    setPatches(sim, () => []);
    await converge(sim);
    Object.assign(sim.stack, { talosVersion: "v1.14.2", kubernetesVersion });
    setPatches(sim, (number) => storageOn("enp5s0", number));
    const run = await sim.up();
    expectFailed(run, /lacks the link enp5s0 /);
    const again = await sim.up();
    expect([upgradedBy(run), again.outcome, upgradedBy(again)]).toEqual([["c1"], "failed", []]);
    selectStorageByMac(sim);
    await converge(sim);
  });

  test("stops although the same run edits something else", async () => {
    const sim = await withStorageCard("enp5s0np0");
    sim.stack.talosVersion = "v1.14.2";
    sim.stack.patch("kubelet");
    expectFailed(await sim.up(), ["not-rolled-back", { nodes: ["c1"] }]);
  });
});

test("an upgrade that renames the card of the virtual IP leaves the endpoint up", async () => {
  const sim = await Simulation.running();
  for (const machine of sim.cluster.machines) {
    const [first] = machine.links;
    const get = () => [{ ...first, id: machine.image.talosVersion === "v1.14.1" ? "eth0" : "en1" }];
    Object.defineProperty(machine, "links", { get });
  }
  sim.stack.talosVersion = "v1.14.2";
  const run = await sim.up();
  expectFailed(run, ["verification-failed", `no link for the virtual IP ${virtualIp}`]);
  expect([upgradedBy(run), sim.cluster.virtualIpHolder?.hostname]).toEqual([["c1"], "c2"]);
});

test("an edit whose alias matches two cards is rolled back", async () => {
  const sim = await withStorageCard();
  setPatches(sim, (number) => [alias("storage", "true"), ...storageOn("storage", number)]);
  expectFailed(await sim.up(), ["rolled-back", "lacks the address 198.51.100.11"]);
});

test("an edit may remove a link and its address", async () => {
  const sim = await withStorageCard();
  setPatches(sim, () => []);
  await converge(sim);
});

test("a spare link that a node has never had stops neither an edit nor an upgrade", async () => {
  const sim = await smallCluster();
  sim.stack.patch(dhcp);
  sim.stack.patch(documentOf("DHCPv4Config", "eth9"));
  await converge(sim);
  sim.stack.talosVersion = "v1.14.2";
  await converge(sim);
  expect((await sim.status()).verdict).toBe("as declared");
  expect(await statusText(sim)).toContain("w1: it lacks the link eth9");
});

test("status fails on a missing address, unless the user has accepted that", async () => {
  const sim = await withStorageCard();
  Object.defineProperty(sim.machine("w1").network, "hasLink", { value: () => false });
  expect((await sim.status()).verdict).toBe("different");
  expect(await statusText(sim)).toContain("w1: it lacks the address 198.51.100.21");
  sim.stack.allow = ["node/w1/address/198.51.100.21"];
  expect((await sim.status()).verdict).toBe("as declared");
});

describe("a VLAN with lower addresses", () => {
  const lan = "192.0.2.0/24";
  const vlanWith = (filters: object[]) => (number: string) => [
    documentOf("VLANConfig", "storage", {
      parent: "eth0",
      vlanID: 20,
      ...withAddresses(`100.64.0.${number}`),
    }),
    ...filters,
  ];

  test("is rolled back if it moves only etcd, and passes with the advised filters", async () => {
    const sim = await Simulation.running();
    setPatches(sim, vlanWith([kubeletIn(lan)]));
    const run = await sim.up();
    const fact = "etcd peer address has changed from 192.0.2.11 to 100.64.0.11";
    expectFailed(run, ["rolled-back", { nodes: ["c1"], fact }]);
    expectFailed(run, ["rolled-back", { instruction: /validSubnets.*advertisedSubnets/ }]);

    setPatches(sim, vlanWith([kubeletIn(lan), etcdIn(lan)]));
    await converge(sim);
  });

  test("may take etcd if etcd's filter says so", async () => {
    const sim = await Simulation.running();
    setPatches(sim, vlanWith([kubeletIn(lan), etcdIn("100.64.0.0/24")]));
    await converge(sim);
  });
});
