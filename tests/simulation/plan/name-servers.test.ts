/** The plan refuses the edit after which a node needs the cluster's name server to boot. */

import { expect, test } from "vitest";
import type { DhcpServer } from "../../../lib/clients/talos/api.ts";
import { Simulation } from "../simulation.ts";
import { converge, expectStopped, rewriteTalos, smallCluster } from "../support/helpers.ts";

const [service, piHole, router] = ["10.96.0.10", "192.0.2.200", "192.0.2.1"];
const document = (kind: string, fields: object) => ({ apiVersion: "v1alpha1", kind, ...fields });
const dns = (...nameservers: string[]) => ({ machine: { network: { nameservers } } });
const time = (fields: object) => ({ machine: { time: fields } });
const resolver = document("ResolverConfig", { nameservers: [{ address: service }] });
const [byName, byAddress] = [time({ servers: ["nas.example"] }), time({ servers: [router] })];
const staticHost = document("StaticHostConfig", { name: router, hostnames: ["nas.example"] });
const staticLink = document("LinkConfig", {
  name: "eth0",
  addresses: [{ address: "192.0.2.21/24" }],
});
const leasedDns: DhcpServer = { kind: "name server", address: piHole, link: "eth0" };
const leasedTime: DhcpServer = { kind: "time server", address: router, link: "eth0" };

async function withEdit(patches: object[], edits: object[], lease: DhcpServer[] = []) {
  const sim = await smallCluster({ patches });
  const works = () => true;
  sim.cluster.loadBalancers.push({ name: "dns", ip: piHole, answers: works, hasReadyPod: works });
  rewriteTalos("dhcpServers", () => lease);
  for (const edit of edits) sim.stack.patch(edit, "w1");
  return sim;
}

async function refusalsOf(...args: Parameters<typeof withEdit>) {
  const { prevented } = await (await withEdit(...args)).preview();
  return prevented.refusals.map(({ check }) => check);
}

type Case = [string, ...Parameters<typeof withEdit>];

test.each<Case>([
  ["a name server in the Service subnet, with Talos's time server", [], [resolver]],
  ["a name server behind a LoadBalancer", [byName], [dns(piHole)]],
  ["a time server's name, after its address", [dns(piHole), byAddress], [byName]],
  ["a time server's name, in place of DHCP's", [], [byName], [leasedDns, leasedTime]],
  ["an edit that also ends DHCP's time server", [], [resolver, staticLink], [leasedTime]],
])("%s is refused", async (_, ...args) => {
  expect(await refusalsOf(...args)).toEqual(["dns-in-cluster"]);
});

test.each<Case>([
  ["a second name server outside the cluster", [], [dns(piHole, router)]],
  ["a time server's name, with Talos's name servers", [], [byName]],
  ["a time server's address", [], [resolver, time({ servers: ["nas.example", router] })]],
  ["DHCP's time server", [], [resolver], [leasedTime]],
  ["a PTP device", [], [resolver, document("TimeSyncConfig", { ptp: { devices: ["/dev/ptp0"] } })]],
  ["a static entry for the time server", [], [resolver, byName, staticHost]],
  ["a limited wait for the time", [], [resolver, time({ bootTimeout: "2m0s" })]],
  ["a node that does not set its clock", [], [resolver, time({ disabled: true })]],
  ["an edit of a node that already has the problem", [dns(piHole)], [byName]],
])("%s is accepted", async (_, ...args) => {
  expect(await refusalsOf(...args)).toEqual([]);
});

test("one override accepts the risk for all nodes", async () => {
  const sim = await withEdit([], []);
  sim.stack.patch(dns(piHole));
  expectStopped(await sim.up(), { check: "dns-in-cluster" });
  await converge(sim, { allow: ["check/dns-in-cluster"] });
});

test.each<[string, object[], DhcpServer[], string[]]>([
  ["a declared name server in the cluster", [dns(piHole)], [], ["dns-in-cluster"]],
  ["such a name server from DHCP", [], [leasedDns], ["dns-in-cluster"]],
  ["a time server's address from DHCP too", [], [leasedDns, leasedTime], []],
  ["a name server outside the cluster", [dns(router)], [leasedDns], []],
])("a new node with %s", async (_, patches, lease, expected) => {
  const sim = await withEdit([], [], lease);
  sim.addNode("w2");
  for (const patch of patches) sim.stack.patch(patch, "w2");
  expect((await sim.preview()).prevented.refusals.map(({ check }) => check)).toEqual(expected);
});

test("a new cluster with a name server in its Service subnet is refused", async () => {
  const sim = new Simulation({ controlPlane: 1, workers: 1 });
  sim.stack.patch(resolver);
  expectStopped(await sim.up(), { check: "dns-in-cluster" });
});
