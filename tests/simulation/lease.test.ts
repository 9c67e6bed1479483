/** The lease delays neither the workers of one run nor the next run of the same user. */

import { expect, test } from "vitest";
import { converge, disruptionsOf, recordAsOtherRun, smallCluster } from "./helpers.ts";

/** Less than the two minutes after which a lease expires. */
const promptSeconds = 100;

test("the workers of a batch take turns if they have replicated storage", async () => {
  const stack = { maxUnavailableWorkers: 2 };
  const sim = await smallCluster({ workers: 3, storage: "longhorn", stack });
  sim.stack.talosVersion = "v1.14.2";
  const kinds = disruptionsOf(await converge(sim)).map((change) => change.split(" ")[0]);
  expect(kinds).toEqual(sim.stack.nodes.flatMap(() => ["drain", "upgrade"]));
});

test.each(["c1", "w1"])("a run that is killed at %s is resumed at once", async (hostname) => {
  const sim = await smallCluster({ workers: 3 });
  sim.stack.patch("label");
  sim.after(`applyConfig ${hostname}`, () => sim.kill());
  expect((await sim.up()).outcome).toBe("killed");
  expect((await converge(sim)).seconds).toBeLessThan(promptSeconds);
});

test("a run that has failed does not delay the next", async () => {
  const sim = await smallCluster({ workers: 3 });
  sim.stack.patch("crashKubelet", "w1");
  expect((await sim.up()).outcome).toBe("failed");
  sim.stack.revert("crashKubelet");
  sim.stack.patch("label");
  expect((await converge(sim)).seconds).toBeLessThan(promptSeconds);
});

test("a live edit that is cancelled keeps the cordon of the lease's holder", async () => {
  const sim = await smallCluster();
  sim.stack.patch("label", "c1");
  sim.after("PATCH /api/v1/nodes/c1", () => {
    recordAsOtherRun(sim, "c1", { cordoned: "noon" });
    sim.drift("c1", "sysctl");
  });
  sim.before("applyConfig c1", () => sim.kill());
  await sim.up();
  expect(sim.isCordoned("c1")).toBe(true);
});
