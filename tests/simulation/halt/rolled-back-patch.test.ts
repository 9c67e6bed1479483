import { expect, test } from "vitest";
import { converge, expectFailed, smallCluster } from "../support/helpers.ts";
import { addReleases, declareChart, undoCharts } from "../support/releases.ts";

test("a patch that was rolled back is no fix for another node that a halt names", async () => {
  const sim = await smallCluster({ workers: 2 });
  addReleases(sim);
  sim.stack.patch("crashKubelet", "w1");
  expectFailed(await sim.up(), ["rolled-back", { nodes: ["w1"] }]);
  sim.stack.revert("crashKubelet");
  declareChart(sim, "cilium", "silent");
  expectFailed(await sim.up(), ["halted"]);

  sim.stack.patch("crashKubelet", "w2");
  const run = await sim.up();
  expectFailed(run, ["halted"]);
  expect(run.changes).toEqual([]);

  sim.stack.revert("crashKubelet");
  undoCharts(sim);
  await converge(sim);
});
