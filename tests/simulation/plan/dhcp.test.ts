/** The plan says what a running node loses if an edit ends its DHCP. */

import { expect, test } from "vitest";
import type { DhcpServer } from "../../../lib/clients/talos/api.ts";
import { noAnswer } from "../model/process.ts";
import {
  converge,
  expectFailed,
  expectRefused,
  previewText,
  rewriteTalos,
  smallCluster,
  throwing,
} from "../support/helpers.ts";

const lease: DhcpServer[] = [
  { kind: "name server", address: "192.0.2.1", link: "eth0" },
  { kind: "time server", address: "192.0.2.2", link: "eth0" },
];
const document = (kind: string, fields: object) => ({ apiVersion: "v1alpha1", kind, ...fields });
const legacyLink = (fields: object) => ({ machine: { network: { interfaces: [fields] } } });
const staticLegacy = legacyLink({ interface: "eth0", addresses: ["192.0.2.21/24"] });
const bond = document("BondConfig", {
  name: "bond0",
  links: ["eth0"],
  addresses: [{ address: "192.0.2.21/24" }],
});
const resolver = document("ResolverConfig", { nameservers: [{ address: "192.0.2.1" }] });
const time = document("TimeSyncConfig", { ntp: { servers: ["192.0.2.2"] } });

async function withEdit(patches: object[], read = () => lease) {
  const sim = await smallCluster();
  rewriteTalos("dhcpServers", read);
  for (const patch of patches) sim.stack.patch(patch, "w1");
  return sim;
}

const previewOf = async (...args: Parameters<typeof withEdit>) =>
  previewText(await withEdit(...args));

const both = "loses the name server 192.0.2.1 and the time server 192.0.2.2";

test.each([
  ["a bond", [bond], "Declare the name servers in a ResolverConfig and the time servers in"],
  ["a legacy static address", [staticLegacy], both],
  ["a bond with time servers", [bond, time], /loses the name server 192.0.2.1(?! and)/],
])("%s is refused, with the servers that are lost", async (_, patches, text) => {
  const { error } = await (await withEdit(patches)).up();
  expect(error.replace(/\s+/g, " ")).toMatch(text);
});

test("the loss of the name servers is refused, until that is accepted", async () => {
  const sim = await withEdit([staticLegacy]);
  expectRefused(await sim.up(), "dhcp-lease", "check/dhcp-lease");
  await converge(sim, { allow: ["check/dhcp-lease"] });
});

test("the loss of only the time server causes a warning", async () => {
  const sim = await withEdit([staticLegacy, resolver]);
  expect(await previewText(sim)).toContain("loses the time server 192.0.2.2. Declare");
  await converge(sim);
});

test.each([
  ["both servers are declared", [bond, resolver, time]],
  ["the node does not set its clock", [bond, resolver, { machine: { time: { disabled: true } } }]],
  ["another link is edited", [legacyLink({ interface: "eth1", addresses: ["198.51.100.2/24"] })]],
])("there is no warning if %s", async (_, patches) => {
  const text = await previewOf(patches);
  expect(text).toContain("w1");
  expect(text).not.toContain("ends DHCP");
});

test("there is no warning if the bond asks for DHCP", async () => {
  const sim = await smallCluster();
  for (const patch of [bond, document("DHCPv4Config", { name: "bond0" })])
    sim.stack.patch(patch, "w1");
  const text = await previewText(sim);
  expect(text).toContain("DHCPv4Config");
  expect(text).not.toContain("ends DHCP");
});

test("the edit is not applied while the lease cannot be read", async () => {
  const sim = await withEdit([staticLegacy], throwing(noAnswer));
  expect((await sim.up()).outcome).toBe("failed");
  expect(sim.machine("w1").active?.text).not.toContain("192.0.2.21/24");
});

test("the edit is planned without a warning if the lease has no servers", async () => {
  const text = await previewOf([bond], () => []);
  expect(text).toContain("BondConfig");
  expect(text).not.toContain("ends DHCP");
});

async function refusalsOf(patches: object[], servers: DhcpServer[], gateways?: DhcpServer[]) {
  const sim = await withEdit(patches, () => servers);
  if (gateways) rewriteTalos("gateways", () => gateways);
  return (await sim.preview()).prevented.refusals.map(({ check }) => check);
}

const refused = ["dhcp-lease"];

test.each([
  [[], refused],
  [[{ destination: "198.51.100.0/24", gateway: "192.0.2.1" }], refused],
  [[{ gateway: "192.0.2.1" }], []],
  [[{ destination: "0.0.0.0/0", gateway: "192.0.2.1" }], []],
])("in place of DHCP's gateway, the routes %j get the refusals %j", async (routes, expected) => {
  const gateway: DhcpServer = { kind: "gateway", address: "192.0.2.1", link: "eth0" };
  expect(await refusalsOf([{ ...bond, routes }, resolver], lease, [gateway])).toEqual(expected);
});

test.each([
  [{}, true],
  [{ searchDomains: { domains: ["lan"] } }, false],
])("in place of DHCP's search domain, %j passes, with a warning: %s", async (fields, warns) => {
  const domain: DhcpServer = { kind: "search domain", address: "lan", link: "eth0" };
  const text = await previewOf([bond, { ...resolver, ...fields }], () => [domain]);
  expect(text).toContain("BondConfig");
  expect(text.includes("loses the search domain lan")).toBe(warns);
});

test.each([
  ["192.0.2.1", []],
  ["198.51.100.1", refused],
])("a second lease with the name server %s leads to the refusals %j", async (address, expected) => {
  const second: DhcpServer = { kind: "name server", address, link: "eth1" };
  const patches = [bond, document("DHCPv4Config", { name: "eth1" })];
  expect(await refusalsOf(patches, [...lease, second])).toEqual(expected);
});

test("an edit that has turned DHCP on can be undone after a halt", async () => {
  const sim = await smallCluster();
  sim.stack.patch(staticLegacy, "w1");
  await converge(sim);
  const usesDhcp = () => /dhcp"?: ?true/.test(sim.machine("w1").active?.text ?? "");
  rewriteTalos("dhcpServers", () => (usesDhcp() ? lease : []));
  const service = { name: "gateway", ip: "192.0.2.200", hasReadyPod: () => true };
  sim.cluster.loadBalancers.push({ ...service, answers: () => !usesDhcp() });
  const node = sim.stack.nodes.find(({ hostname }) => hostname === "w1") ?? expect.unreachable();
  node.patches = [legacyLink({ interface: "eth0", dhcp: true })];
  expectFailed(await sim.up(), ["halted"]);
  node.patches = [staticLegacy];
  await converge(sim);
});
