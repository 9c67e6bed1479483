/** Nodes that pin their machines. Each machine's serial number is `S-` and its hostname. */
import { describe, expect, test } from "vitest";
import { noAnswer } from "../model/process.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  expectStopped,
  expectSuccess,
  recordCalls,
  smallCluster,
  throwing,
} from "../support/helpers.ts";

function pinAll(sim: Simulation): Simulation {
  for (const node of sim.stack.nodes) {
    node.pin = { serial: `S-${node.hostname}` };
    sim.machine(node.hostname).serial = node.pin.serial;
  }
  return sim;
}

const newCluster = () => pinAll(new Simulation({ controlPlane: 1, workers: 1 }));

function swapHardware(sim: Simulation, hostname: string): void {
  sim.machine(hostname).serial = "S-other";
}

const mismatch = (hostname: string) => `is S-${hostname}, but it reports the serial number S-other`;

test("pinned machines are installed, upgraded and reset", async () => {
  const sim = newCluster();
  await converge(sim);
  sim.stack.talosVersion = "v1.14.2";
  await converge(sim);
  await expectSuccess(sim, sim.reset());
});

test("the hardware of a node without a pin is not read", async () => {
  const sim = new Simulation({ controlPlane: 1 });
  const calls = recordCalls(sim, /^hardwareIds/);
  await converge(sim);
  expect(calls).toEqual([]);
});

describe("a new machine", () => {
  test("that differs from its pin is refused in the preview", async () => {
    const sim = newCluster();
    swapHardware(sim, "c1");
    expect((await sim.preview()).prevented.refusals).toMatchObject([
      { hostnames: ["c1"], message: expect.stringContaining(mismatch("c1")) },
    ]);
  });

  test("that differs from its pin keeps all machines from being installed", async () => {
    const sim = newCluster();
    swapHardware(sim, "w1");
    expectStopped(await sim.up(), { check: "pin", message: mismatch("w1") });
  });

  test("is compared at its maintenanceAddress", async () => {
    const sim = newCluster();
    sim.machine("c1").dhcpAddress = "192.0.2.111";
    sim.stack.node("c1").maintenanceAddress = "192.0.2.111";
    swapHardware(sim, "c1");
    expectStopped(await sim.up(), {
      check: "pin",
      message: "the machine at 192.0.2.111 is not the pinned one",
    });
  });

  test("that reports no such identifier is refused", async () => {
    const sim = newCluster();
    sim.machine("c1").serial = undefined;
    expectStopped(await sim.up(), { check: "pin", message: "it reports no serial number" });
  });

  test("whose identifiers cannot be read is not planned to be installed", async () => {
    const sim = newCluster();
    sim.before("hardwareIds c1", throwing(noAnswer));
    const { work, shown } = await sim.preview();
    expect(work.actions.map(({ hostname }) => hostname)).toEqual(["w1"]);
    expect(shown.warnings[0]?.message).toContain("its pin cannot be checked");
  });

  test("that takes the address after the step has planned gets no config", async () => {
    const sim = pinAll(new Simulation({ controlPlane: 1 }));
    sim.after("existingInstallation c1", () => swapHardware(sim, "c1"));
    expectStopped(await sim.up(), ["refused", mismatch("c1")]);
  });

  test("that takes the address between two attempts gets no config", async () => {
    const sim = pinAll(new Simulation({ controlPlane: 1 }));
    sim.before("applyConfig c1", () => {
      swapHardware(sim, "c1");
      throw noAnswer;
    });
    expectStopped(await sim.up(), ["wrong-machine", mismatch("c1")]);
  });
});

test("a reinstall on other hardware needs a new pin as well as a higher generation", async () => {
  const sim = pinAll(await smallCluster());
  sim.wipe("w1");
  sim.wait(120);
  swapHardware(sim, "w1");
  sim.stack.node("w1").generation = 2;
  expectStopped(await sim.up(), { check: "pin" });

  sim.stack.node("w1").pin = { serial: "S-other" };
  await converge(sim);
});

describe("a running node that differs from its pin", () => {
  test.each(["up", "reboot", "reset"] as const)("stops %s", async (command) => {
    const sim = pinAll(await smallCluster());
    swapHardware(sim, "c1");
    expectStopped(await sim[command](), mismatch("c1"));
  });

  test("is not upgraded, even if the run has begun", async () => {
    const sim = pinAll(await smallCluster());
    sim.stack.talosVersion = "v1.14.2";
    sim.after("hardwareIds c1", () => swapHardware(sim, "c1"));
    expectStopped(await sim.up(), ["refused", mismatch("c1")]);
  });

  test("does not stop a run while it is paused", async () => {
    const sim = pinAll(await smallCluster());
    swapHardware(sim, "w1");
    sim.stack.node("w1").paused = true;
    await converge(sim);
  });
});

describe("after the loss of quorum", () => {
  async function withoutQuorum(): Promise<Simulation> {
    const sim = pinAll(await Simulation.running());
    sim.wipe("c1");
    sim.wipe("c2");
    sim.wait(120);
    return sim;
  }

  test("restore installs the pinned machines", async () => {
    const sim = await withoutQuorum();
    await expectSuccess(sim, sim.restore());
  });

  test.each(["restore", "reset"] as const)(
    "%s wipes no node while another machine waits at a pinned node's address",
    async (command) => {
      const sim = await withoutQuorum();
      swapHardware(sim, "c2");
      expectStopped(await sim[command](), ["wrong-machine", mismatch("c2")]);
    },
  );
});
