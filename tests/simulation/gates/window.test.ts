/** The maintenance windows of a CI job. */
import { expect, test } from "vitest";
import type { Simulation } from "../simulation.ts";
import { converge, disruptionsOf, expectFailed, smallCluster } from "../support/helpers.ts";

/** A daily window that is open now, or that opens in twelve hours. */
function setWindow(sim: Simulation, state: "open" | "closed"): void {
  const hour = new Date(sim.cluster.scheduler.now * 1000).getUTCHours();
  const start = `0 ${(hour + (state === "open" ? 0 : 12)) % 24} * * *`;
  sim.stack.windows = [{ start, duration: "4h", timezone: "UTC" }];
}

test("no disruption begins outside a window, and the next window continues", async () => {
  const sim = await smallCluster();
  setWindow(sim, "closed");
  sim.stack.patch("needsReboot");
  const run = await sim.up();
  expectFailed(run, ["outside-window"]);
  expect(disruptionsOf(run)).toEqual([]);
  setWindow(sim, "open");
  await converge(sim);
});

/** Stops a rollout at the window's end, after the first of two workers. */
async function closesAfterFirstWorker() {
  const sim = await smallCluster({ workers: 2 });
  setWindow(sim, "open");
  sim.stack.patch("needsReboot", "w1");
  sim.stack.patch("needsReboot", "w2");
  const [window] = sim.stack.windows ?? [];
  sim.after("drain w1", () => Object.assign(window ?? {}, { duration: "1s" }));
  return { sim, run: await sim.up() };
}

test("the node in hand is finished when the window closes, and the next one waits", async () => {
  const { run } = await closesAfterFirstWorker();
  expectFailed(run, ["outside-window"]);
  expect(disruptionsOf(run)).toEqual(["drain w1", "reboot w1"]);
});

test("a revert does not wait for a window", async () => {
  const { sim } = await closesAfterFirstWorker();
  sim.stack.revert("needsReboot", "w1");
  sim.stack.revert("needsReboot", "w2");
  expect(disruptionsOf(await converge(sim))).toEqual(["drain w1", "reboot w1"]);
});
