/** How soon a rollout notices that a test pod has started, or that a node is healthy. */

import { expect, test } from "vitest";
import type { Simulation } from "../simulation.ts";
import { converge, smallCluster } from "../support/helpers.ts";

/** Records the times of the next run's matching calls. */
function recordTimes(sim: Simulation, pattern: RegExp): number[] {
  const times: number[] = [];
  sim.onEveryCall((call) => pattern.test(call) && times.push(sim.cluster.scheduler.now));
  return times;
}

/** Edits a cluster of one node, and returns when test pods were read, since the first one began. */
async function timesOfFirstPod(podStartSeconds: number) {
  const sim = await smallCluster({ workers: 0 });
  sim.machine("c1").podStartSeconds = podStartSeconds;
  sim.stack.patch("kubelet");
  const created = recordTimes(sim, /POST .*kube-system\/pods/);
  const read = recordTimes(sim, /GET .*\/pods\/phoebe-probe-\w+( |$)/);
  await converge(sim);
  const [start = Number.NaN] = created;
  return read.map((time) => time - start);
}

test("a test pod is first read within a quarter of a second", async () => {
  const [first] = await timesOfFirstPod(0.1);
  // The simulation adds a random delay of up to this length to each request.
  const maxRequestSeconds = 0.2;
  expect(first).toBeLessThan(0.25 + maxRequestSeconds);
});

test("a slow test pod is read about once a second", async () => {
  const times = await timesOfFirstPod(15);
  const inTenSeconds = times.filter((time) => time > 4 && time <= 14).length;
  expect(inTenSeconds).toBeGreaterThanOrEqual(7);
  expect(inTenSeconds).toBeLessThanOrEqual(10);
});

test("a node that has just rebooted is checked again within 1.5 seconds", async () => {
  const sim = await smallCluster();
  sim.stack.node("w1").talosVersion = "v1.14.2";
  const [upgrades, checks] = [recordTimes(sim, /^upgrade w1/), recordTimes(sim, /^services w1/)];
  await converge(sim);
  const [upgradedAt = Number.NaN] = upgrades;
  const [first = Number.NaN, , third = Number.NaN] = checks.filter((time) => time > upgradedAt);
  expect((third - first) / 2).toBeLessThan(1.5);
});
