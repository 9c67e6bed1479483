/** Follows the steps that the guides and the messages give, as they are written. */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { virtualIp } from "../model/machine-config.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  expectStopped,
  expectSuccess,
  previewText,
  smallCluster,
} from "../support/helpers.ts";

const document = (kind: string, name: string, fields: object) => ({
  apiVersion: "v1alpha1",
  kind,
  name,
  ...fields,
});
const alias = (match: string) => document("LinkAliasConfig", "lan", { selector: { match } });
const aliasFor = (mac: string) => alias(`mac(link.permanent_addr) == "${mac}"`);
const staticLink = (name: string, address: string) =>
  document("LinkConfig", name, { addresses: [{ address: `${address}/24` }] });
const [oldMac, newMac] = ["02:00:00:00:00:0a", "02:00:00:00:00:0b"];

function fitCard(sim: Simulation, hostname: string, mac: string): void {
  const machine = sim.machine(hostname);
  machine.links = machine.links.map((link) => ({ ...link, hardwareAddr: mac, permanentAddr: mac }));
}

/** Gives nodes a static address. Without a config, their machines get another one from DHCP. */
async function makeStatic(sim: Simulation, ...hostnames: string[]): Promise<void> {
  for (const hostname of hostnames) {
    const machine = sim.machine(hostname);
    machine.dhcpAddress = machine.address.replace(/\d+$/, "1$&");
    sim.stack.patch(staticLink("eth0", machine.address), hostname);
  }
  await converge(sim);
}

/** Returns the text below a heading of a guide. */
const sectionOf = (guide: string, heading: string) =>
  readFileSync(new URL(`../../../docs/guides/${guide}.md`, import.meta.url), "utf8")
    .split(/^#+ /m)
    .find((section) => section.startsWith(`${heading}\n`)) ?? "";

test("a node is added to a stack from init --vip with a copy of network.yaml", async () => {
  const sim = await smallCluster();
  sim.addNode("c2");
  fitCard(sim, "c2", newMac);
  sim.stack.patch({ machine: { network: { interfaces: [] } } }, "c2");
  sim.stack.patch(document("Layer2VIPConfig", virtualIp, { link: "lan" }), "c2");
  expectStopped(await sim.up(), { check: "install-virtual-ip", message: "network.yaml, copy it" });
  expect(sectionOf("add-or-replace-a-node", "Add a node")).toContain("network.yaml");
  sim.stack.patch(aliasFor(newMac), "c2");
  await converge(sim);
});

test("a member with damaged data is removed, reset and added again", async () => {
  const sim = await Simulation.running();
  const entry = sim.stack.node("c2");
  const endFault = sim.inject("etcdDown", "c2");
  sim.wait(120);
  expect(await previewText(sim)).toContain("--reset, and add it again with a higher generation");
  await expectSuccess(sim, sim.removeNode("c2", "reset"));
  endFault();
  sim.stack.nodes.push({ ...entry, generation: 2 });
  await converge(sim);
});

test("a running node whose generation was raised is reinstalled with the printed one", async () => {
  const sim = await smallCluster();
  const entry = Object.assign(sim.stack.node("w1"), { generation: 2 });
  const { planText = "" } = await converge(sim);
  await expectSuccess(sim, sim.removeNode("w1", "reset"));
  sim.stack.nodes.push({
    ...entry,
    generation: Number(/generation: (\d)/.exec(planText)?.[1] ?? 2),
  });
  await converge(sim);
});

test.each(["c2", "w1"])("%s, which has a static address, is reinstalled", async (hostname) => {
  const sim = await Simulation.running({ workers: 1 });
  await makeStatic(sim, hostname);
  const entry = sim.stack.node(hostname);
  await expectSuccess(sim, sim.removeNode(hostname, "reset"));
  const maintenanceAddress = sim.machine(hostname).dhcpAddress;
  sim.stack.nodes.push({ ...entry, generation: 2, maintenanceAddress });
  await converge(sim);
});

test("a node's role is changed", async () => {
  const sim = await Simulation.running();
  const entry = Object.assign(sim.stack.node("c3"), { role: "worker" });
  expectStopped(await sim.up(), { check: "role", message: "reinstall one node at a time" });
  sim.stack.remove("c3");
  await converge(sim);
  await expectSuccess(sim, sim.removeNode("c3", "reset"));
  sim.stack.nodes.push(entry);
  await converge(sim);
});

test("a node keeps its static address through a new mainboard", async () => {
  const sim = await smallCluster();
  const [machine, entry] = [sim.machine("w1"), sim.stack.node("w1")];
  const link = staticLink("lan", entry.address);
  fitCard(sim, "w1", oldMac);
  Object.assign(entry, { patches: [aliasFor(oldMac), link], pin: { mac: oldMac } });
  await converge(sim);
  // A LinkConfig ends DHCP, so a machine whose card is not selected has no address.
  Object.defineProperty(machine, "isReachable", {
    get: () =>
      machine.stage !== "down" &&
      machine.active?.text.includes(`${machine.links[0]?.hardwareAddr}`),
  });

  const guide = sectionOf("add-or-replace-a-node", "Replace a mainboard or a network card");
  const [selector = ""] = /mac\([^`]+/.exec(guide) ?? [];
  entry.patches = [alias(selector.replace("<old>", oldMac).replace("<new>", newMac)), link];
  await converge(sim);
  fitCard(sim, "w1", newMac);
  sim.powerCycle("w1");
  sim.wait(300);
  entry.pin = { mac: newMac };
  await converge(sim);
});

test("a running worker is moved to another static address", async () => {
  const sim = await smallCluster();
  await makeStatic(sim, "w1");
  const address = "192.0.2.60";
  sim.drift("w1", staticLink("eth0", address));
  Object.assign(sim.machine("w1"), { address });
  sim.wait(120);
  Object.assign(sim.stack.node("w1"), { address, patches: [staticLink("eth0", address)] });
  await converge(sim);
});

test("a cluster is restored with one machine gone, and one blank at a DHCP address", async () => {
  const sim = await Simulation.running({ workers: 1 });
  await makeStatic(sim, "c2");
  for (const hostname of ["c2", "c3"]) sim.wipe(hostname);
  sim.inject("powerOff", "c3");
  sim.wait(3600);

  expect(sectionOf("back-up-and-restore", "Restore a cluster")).toContain("maintenanceAddress");
  sim.stack.node("c2").maintenanceAddress = sim.machine("c2").dhcpAddress;
  sim.stack.remove("c3");
  await expectSuccess(sim, sim.restore());
  await converge(sim);
  await expectSuccess(sim, sim.removeNode("c3", "lost"));
});

test("a cluster that was reset comes back from its snapshot", async () => {
  const sim = await smallCluster();
  await expectSuccess(sim, sim.reset());
  await expectSuccess(sim, sim.restore());
  sim.stack.node("w1").generation++;
  await converge(sim);
});

test("the steps for a full etcd end with disarming its alarm", () => {
  expect(sectionOf("troubleshoot", "etcd is unhealthy")).toMatch(/quota-backend-bytes.*disarm/s);
});
