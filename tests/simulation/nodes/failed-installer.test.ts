/** An installer that has started and failed, which Talos 1.14.8 runs again only after a reboot. */
import { expect, test } from "vitest";
import { Simulation } from "../simulation.ts";
import { converge, expectFailed } from "../support/helpers.ts";

async function failOnNewWorker(talosVersion: string) {
  const sim = await Simulation.running({ controlPlane: 1, stack: { talosVersion } });
  sim.addNode("w1").installFailure = "installer";
  const fix = sim.inject("installFails", "w1");
  sim.wait(60);
  return { sim, fix, run: await sim.up() };
}

test("the run stops at once, and the printed steps install the machine", async () => {
  const { sim, fix, run } = await failOnNewWorker("v1.14.8");
  expectFailed(run, ["installer-failed"]);
  expect(run.seconds).toBeLessThan(sim.stack.nodeTimeoutSeconds);

  fix();
  const { blocked } = (await sim.preview()).prevented;
  expect(blocked).toMatchObject([{ check: "failed-installer" }]);
  expect((await sim.up()).changes).toEqual([]);

  sim.powerCycle("w1");
  sim.wait(60);
  sim.stack.node("w1").generation++;
  await converge(sim);
});

test("an older Talos retries the installer, so the next run only waits for it", async () => {
  const { sim, fix, run } = await failOnNewWorker("v1.14.7");
  expect(run.outcome).toBe("failed");
  fix();
  await converge(sim);
});
