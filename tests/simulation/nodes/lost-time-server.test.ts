/** A time server that dies during a rollout, or that an edit or a restore begins to depend on. */

import { describe, expect, test } from "vitest";
import { deadServer } from "../model/machine-config.ts";
import type { Setup, Simulation } from "../simulation.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  expectStopped,
  expectSuccess,
  killUpAfter,
  smallCluster,
} from "../support/helpers.ts";

const [oldServer, newServer] = ["192.0.2.1", "192.0.2.2"];
const time = (server: string, more = {}) => ({ machine: { time: { servers: [server], ...more } } });
const withServer = (setup?: Setup) => smallCluster({ patches: [time(oldServer)], ...setup });

function killServer({ cluster }: Simulation) {
  for (const machine of cluster.machines) machine.time.deadServers.add(oldServer);
}

describe("a server that dies during an upgrade", () => {
  async function stoppedAfter(call: string) {
    const sim = await withServer({ controlPlane: 3 });
    sim.stack.talosVersion = "v1.14.2";
    sim.after(call, () => killServer(sim));
    const run = await sim.up();
    expect(run.outcome).toBe("failed");
    return { sim, run };
  }

  test.each(["upgrade c1", "drain c2", "drain w1"])(
    "after %s is replaced on all nodes by the next run, which ends the upgrade",
    async (call) => {
      const { sim } = await stoppedAfter(call);
      sim.stack.patch(time(newServer));
      await converge(sim);
    },
  );

  test("is not replaced on a second node if the new server is dead too", async () => {
    const { sim } = await stoppedAfter("drain c2");
    sim.stack.patch(time(deadServer));
    const run = await sim.up();
    expectFailed(run, deadServer);
    expect(run.changes.filter((change) => !change.includes(" c1"))).toEqual([]);
  });

  test("gets no advice to set a bootTimeout, with which the node would still fail its check", async () => {
    const { run } = await stoppedAfter("drain c2");
    expectFailed(run, ["boot-would-hang", { instruction: "list another" }]);
    expect(run.error).not.toContain("bootTimeout");
  });
});

test("a server that dies right after a boot is no reason for the reboot of a rollback", async () => {
  const sim = await withServer({ workers: 0 });
  const c1 = sim.machine("c1");
  const { boots } = c1;
  sim.stack.patch("needsReboot");
  sim.onEveryCall(() => c1.boots > boots && c1.kubelet.value && killServer(sim));
  expectFailed(await sim.up(), ["not-rolled-back", oldServer]);
  expect([c1.boots, c1.time.isAwaited]).toEqual([boots + 1, false]);
  sim.stack.patch(time(newServer));
  await converge(sim);
});

test("a node that a killed run has left unverified does not boot with a mistyped server", async () => {
  const sim = await withServer({ workers: 0 });
  sim.stack.patch("kubelet");
  await killUpAfter(sim, "applyConfig c1");
  sim.stack.patch("needsReboot");
  sim.stack.patch(time(deadServer));
  const run = await sim.up();
  expectFailed(run, deadServer);
  expect(disruptionsOf(run)).toEqual([]);
  sim.stack.patch(time(newServer));
  await converge(sim);
});

describe.each([
  ["a bootTimeout", { bootTimeout: "20s" }],
  ["the setting that turns time sync off", { disabled: true }],
])("the removal of %s", (_, setting) => {
  async function removed(server: string) {
    const sim = await withServer({ patches: [time(oldServer, setting)] });
    for (const node of sim.stack.nodes) node.patches = [time(server)];
    return sim;
  }

  test("is refused while the server is dead", async () => {
    const sim = await removed(oldServer);
    killServer(sim);
    expectStopped(await sim.up(), { check: "unfinished-boot", message: oldServer });
  });

  test("goes ahead if the server answers", async () => {
    await converge(await removed(oldServer));
  });

  test("goes ahead together with a new server", async () => {
    const sim = await removed(newServer);
    killServer(sim);
    await converge(sim);
  });
});

test("a restore wipes no member that would then wait for the time", async () => {
  const sim = await withServer();
  killServer(sim);
  const run = await sim.restore({ replace: true });
  expectStopped(run, ["boot-would-hang", { fact: oldServer, instruction: "talosctl edit" }]);
  sim.stack.patch(time(newServer));
  await converge(sim);
  await expectSuccess(sim, sim.restore({ replace: true }));
});

test("the oracle reports a reboot although the servers have long been silent", async () => {
  const sim = await withServer();
  killServer(sim);
  sim.cluster.reconcile();
  sim.wait(60);
  const reboot = sim.command(({ talos }) => talos.reboot(sim.machine("w1").address));
  await expect(reboot).rejects.toThrow("boot: w1 reboots although its time servers are silent");
});
