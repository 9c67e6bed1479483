/** The plan says what a running node loses if an edit ends its DHCP. */

import { expect, test } from "vitest";
import type { DhcpServer } from "../../../lib/clients/talos/api.ts";
import { noAnswer } from "../model/process.ts";
import { previewText, rewriteTalos, smallCluster, throwing } from "../support/helpers.ts";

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

async function previewOf(patches: object[], read = () => lease) {
  const sim = await smallCluster();
  rewriteTalos("dhcpServers", read);
  for (const patch of patches) sim.stack.patch(patch, "w1");
  return previewText(sim);
}

const both = "loses the name server 192.0.2.1 and the time server 192.0.2.2. Declare";

test.each([
  ["a bond", [bond], `${both} the servers in a ResolverConfig and a TimeSyncConfig.`],
  ["a legacy static address", [staticLegacy], both],
  ["a bond with name servers", [bond, resolver], "loses the time server 192.0.2.2. Declare"],
  ["a bond with time servers", [bond, time], "loses the name server 192.0.2.1. Declare"],
])("%s gets a warning with the servers that are lost", async (_, patches, text) => {
  expect(await previewOf(patches)).toContain(text);
});

test.each([
  ["both servers are declared", [bond, resolver, time]],
  ["the node does not set its clock", [bond, resolver, { machine: { time: { disabled: true } } }]],
  ["another link is edited", [legacyLink({ interface: "eth1", addresses: ["198.51.100.2/24"] })]],
])("there is no warning if %s", async (_, patches) => {
  expect(await previewOf(patches)).not.toContain("ends DHCP");
});

test("there is no warning if the bond asks for DHCP", async () => {
  const sim = await smallCluster();
  for (const patch of [bond, document("DHCPv4Config", { name: "bond0" })])
    sim.stack.patch(patch, "w1");
  expect(await previewText(sim)).not.toContain("ends DHCP");
});

test.each([
  ["the lease has no servers", () => []],
  ["the lease cannot be read", throwing(noAnswer)],
])("the edit is planned without a warning if %s", async (_, read) => {
  const text = await previewOf([bond], read);
  expect(text).toContain("BondConfig");
  expect(text).not.toContain("ends DHCP");
});
