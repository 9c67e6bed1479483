/** Halts in which a node that is broken or paused, or an outage of the API, hides a cause. */

import { expect, test } from "vitest";
import { brokenReleases } from "../model/machine-config.ts";
import { converge, expectFailed, smallCluster } from "../support/helpers.ts";
import { addReleases, declareChart, undoCharts } from "../support/releases.ts";
import { downgradesFrom } from "../support/stack.ts";

test("a patch that only a node with a broken kubelet has tried reaches no other node", async () => {
  const sim = await smallCluster({ workers: 2 });
  addReleases(sim);
  declareChart(sim, "dns", "harmless");
  sim.after("helm apps/dns", () => sim.inject("kubeletDown", "w2"));
  expect((await sim.up()).outcome).toBe("failed");
  sim.stack.patch("breakPodsLive");
  const run = await sim.up();
  expect([run.outcome, run.changes]).toEqual(["failed", ["applyConfig w2 no-reboot"]]);
});

test("pausing the node of a release's crashing pod does not end the halt", async () => {
  const sim = await smallCluster({ workers: 2 });
  addReleases(sim);
  declareChart(sim, "dns", "crashing");
  const halt = await sim.up();
  const [, hostname = ""] = /servers-\w+ on (\w+): CrashLoop/.exec(`${halt.error}`) ?? [];
  sim.stack.node(hostname).paused = true;
  sim.stack.kubernetesVersion = "v1.35.2";
  const run = await sim.up();
  expectFailed(run, ["halted", "apps/servers"]);
  expect(run.changes).toEqual([]);

  undoCharts(sim);
  await converge(sim);
});

test("the undo of a release follows in a second run if the API was down", async () => {
  const sim = await smallCluster({ workers: 2 });
  addReleases(sim);
  const { kubernetesVersion } = sim.stack;
  sim.stack.kubernetesVersion = brokenReleases.kubelet;
  sim.after("applyConfig c1 no-reboot", () => sim.kill());
  await sim.up();
  await sim.up();
  declareChart(sim, "cilium", "silent");
  sim.stack.patch("needsReboot", "c1");
  await sim.up();

  sim.stack.kubernetesVersion = kubernetesVersion;
  undoCharts(sim);
  const back = { allow: downgradesFrom([brokenReleases.kubelet]) };
  const run = await sim.up(back);
  expectFailed(run, ["not-rolled-back"]);
  expect(run.error).toMatch(/1\. The Kubernetes API is back/);
  await converge(sim, back);
});
