/**
 * Machines that have one address from DHCP (`maintenanceAddress`), and a static one from their
 * config. Static addresses start at 192.0.2.11 for c1 and 192.0.2.21 for w1. DHCP's are 100 higher.
 */
import { expect, test } from "vitest";
import { noAnswer } from "../model/process.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  expectFailed,
  expectStopped,
  previewText,
  smallCluster,
} from "../support/helpers.ts";

const link = (address: string) => ({
  apiVersion: "v1alpha1",
  kind: "LinkConfig",
  name: "eth0",
  addresses: [{ address: `${address}/24` }],
});

/** Gives a node a static address, and its machine a different DHCP lease, which is returned. */
function assignStaticAddress(sim: Simulation, hostname: string): string {
  const node = sim.stack.node(hostname);
  const lease = node.address.replace(/\d+$/, "1$&");
  sim.machine(hostname).dhcpAddress = lease;
  node.maintenanceAddress = lease;
  sim.stack.patch(link(node.address), hostname);
  return lease;
}

async function clusterWithNewWorker(): Promise<Simulation> {
  const sim = await smallCluster();
  sim.addNode("w2");
  assignStaticAddress(sim, "w2");
  return sim;
}

test.each(["empty", "preinstalled"])(
  "%s machines are installed at their DHCP addresses",
  async (kind) => {
    const sim = new Simulation({ controlPlane: 3, workers: 1 });
    for (const { hostname } of sim.stack.nodes) {
      assignStaticAddress(sim, hostname);
      if (kind === "preinstalled") sim.preinstallTalos(hostname);
    }
    expect(await previewText(sim)).toContain("the machine at 192.0.2.111");
    await converge(sim);

    for (const node of sim.stack.nodes) node.maintenanceAddress = undefined;
    expect((await converge(sim)).changes).toEqual([]);
  },
);

test("installation continues if the machine moves before acknowledging its config", async () => {
  const sim = await clusterWithNewWorker();
  sim.after("applyConfig w2", () => {
    throw noAnswer;
  });
  await converge(sim);
});

test("a run that was killed after the first config is resumed at the static address", async () => {
  const sim = await clusterWithNewWorker();
  sim.after("applyConfig w2", () => sim.kill());
  expect((await sim.up()).outcome).toBe("killed");
  await converge(sim);
});

test("an initial config that does not assign the declared address is refused", async () => {
  const sim = await clusterWithNewWorker();
  sim.stack.node("w2").patches = [link("192.0.2.99")];
  expectStopped(await sim.up(), { check: "install-address" });
});

test("an older Talos on the disk is refused, since it would stay at the DHCP address", async () => {
  const sim = await clusterWithNewWorker();
  sim.preinstallTalos("w2", "v1.13.0");
  expectStopped(await sim.up(), [
    "disk-has-other-talos",
    {
      fact: "static address",
      advice: { action: "wipe-disk", command: expect.stringContaining("-n 192.0.2.122 wipe") },
    },
  ]);
});

test.each([
  ["192.0.2.122", "set address: 192.0.2.22 and maintenanceAddress: 192.0.2.122"],
  ["192.0.2.22", "set maintenanceAddress to its DHCP address"],
])("if only %s is declared, the preview explains maintenanceAddress", async (address, advice) => {
  const sim = await clusterWithNewWorker();
  Object.assign(sim.stack.node("w2"), { address, maintenanceAddress: undefined });
  expect((await previewText(sim)).replace(/\s+/g, " ")).toContain(advice);
});

test("a machine that inherits an unreachable node's DHCP lease is not erased", async () => {
  const sim = await clusterWithNewWorker();
  await converge(sim);
  sim.addNode("w3").dhcpAddress = "192.0.2.122";
  sim.stack.remove("w3");
  sim.inject("unreachable", "w2");
  sim.losePulumiState();
  expectStopped(await sim.up(), [
    "blocked",
    { check: "reinstall", fact: /it was installed before.*192.0.2.122 may be a different machine/ },
  ]);
});

test("reinstalling at a maintenanceAddress warns that it may erase another machine", async () => {
  const sim = await clusterWithNewWorker();
  await converge(sim);
  sim.wipe("w2");
  sim.wait(120);
  sim.stack.node("w2").generation = 2; // Permits the reinstall.
  expect(JSON.stringify((await sim.preview()).shown.warnings)).toContain(
    "may be a different machine",
  );
  await converge(sim);
});

test("another machine that waits at a new node's static address is not erased", async () => {
  const sim = await clusterWithNewWorker();
  sim.addNode("w3").dhcpAddress = "192.0.2.22";
  sim.stack.remove("w3");
  expectStopped(await sim.up(), { check: "two-machines" });
});

test.each(["w2", "c4"])("a new %s at its DHCP address does not halt an upgrade", async (name) => {
  const sim = await smallCluster({ controlPlane: 3 });
  sim.addNode(name);
  assignStaticAddress(sim, name);
  sim.stack.talosVersion = "v1.14.2";
  await converge(sim);
});

test.each([
  ["its patch", "192.0.2.21", "[lost-address]"],
  ["its patch and its entry", "192.0.2.50", "[node-move]"],
])(
  "changing a running node's address in %s is refused with instructions",
  async (_, address, check) => {
    const sim = await smallCluster();
    Object.assign(sim.stack.node("w1"), { address, patches: [link("192.0.2.50")] });
    const run = await sim.up();
    expect(run.error).toContain(check);
    expectStopped(run, /from 192.0.2.21 to 192.0.2.50.*both addresses/s);
  },
);

test("the preview explains how to change the address of the only node", async () => {
  const sim = await smallCluster({ workers: 0 });
  sim.stack.node("c1").address = "192.0.2.50";
  expect(await previewText(sim)).toContain("#move-a-running-node");
});

test("a running node can make its DHCP address static", async () => {
  const sim = await smallCluster();
  sim.stack.patch(link("192.0.2.21"), "w1");
  await converge(sim);
});

test.each(["c3", "w1"])(
  "%s is removed although the reset erases its static address",
  async (name) => {
    const sim = await smallCluster({ controlPlane: 3 });
    assignStaticAddress(sim, name);
    await converge(sim);

    expect((await sim.removeNode(name, "reset")).error).toBe("");
    expect(sim.machine(name).active).toBeUndefined();
    expect(sim.nodeObject(name)).toBeUndefined();
  },
);

test.each(["reset", "restore"] as const)(
  "%s warns that the machine at an unreachable node's maintenanceAddress may be a different machine",
  async (command) => {
    const sim = new Simulation({ controlPlane: 1, workers: 0 });
    const lease = assignStaticAddress(sim, "c1");
    await converge(sim);
    sim.wipe("c1");
    sim.wait(120);
    const shown: string[] = [];
    sim.user.askConsent = async ({ identityWarnings = [] }) => void shown.push(...identityWarnings);
    expect((await sim[command]()).error).toBeFalsy();
    expect(shown.join()).toContain(`machine in maintenance mode at ${lease}`);
  },
);

test("restore does not erase another machine that waits at a node's static address", async () => {
  const sim = new Simulation({ controlPlane: 1, workers: 0 });
  assignStaticAddress(sim, "c1");
  await converge(sim);
  sim.wipe("c1");
  sim.wait(120);
  sim.addNode("w1").dhcpAddress = sim.stack.node("c1").address;
  sim.stack.remove("w1");
  expectStopped(await sim.restore(), ["refused", { check: "two-machines" }]);
});

test("a node that goes silent without accepting the reset is not removed", async () => {
  const sim = await smallCluster();
  assignStaticAddress(sim, "w1");
  await converge(sim);
  sim.before("reset w1", () => sim.inject("powerOff", "w1"));
  expectFailed(await sim.removeNode("w1", "reset"), ["not-reset"]);
  expect(sim.nodeObject("w1")).toBeDefined();
});
