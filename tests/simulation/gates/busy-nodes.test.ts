/** A busy node fails single health checks. That must not give it the exemptions of a broken node. */
import { expect, test } from "vitest";
import { assertPeersAllow } from "../../../lib/rollout/gates/peers.ts";
import { readClusterHealth } from "../../../lib/rollout/observe/cluster-health.ts";
import { anyApiServer } from "../../../lib/rollout/observe/kubernetes.ts";
import type { Simulation } from "../simulation.ts";
import { answerOf, declaredNode, outcomeOf } from "../support/decisions.ts";
import { converge, rewriteTalos, smallCluster } from "../support/helpers.ts";

/** Lets the health check of w1's container runtime fail from now on, for this long. */
function failHealthCheck(sim: Simulation, seconds: number): void {
  const w1 = sim.machine("w1");
  w1.criFailsSince = sim.cluster.scheduler.now;
  sim.cluster.scheduler.after(seconds, () => Object.assign(w1, { criFailsSince: undefined }));
}

test.each([
  [5, "apply"],
  [3600, "repair"],
])("after a health check fails for %i s, an edit is in the phase %s", async (seconds, phase) => {
  const sim = await smallCluster();
  sim.stack.patch("kubelet", "w1");
  failHealthCheck(sim, seconds);
  expect((await sim.preview()).work.actions).toMatchObject([{ phase }]);
});

test.each([
  [5, "waits"],
  [3600, "permits"],
])(
  "with a check that fails for %i s beside a dead node, the peers gate %s",
  async (seconds, outcome) => {
    const sim = await smallCluster({ workers: 2 });
    sim.inject("powerOff", "w2");
    failHealthCheck(sim, seconds);
    const scope = { node: declaredNode(sim, "w1"), peers: [declaredNode(sim, "w2")] };
    expect(await outcomeOf(sim, (context) => assertPeersAllow(context, scope))).toBe(outcome);
  },
);

test("one failed check is neither in the baseline nor a reason for a repair during a halt", async () => {
  const sim = await smallCluster();
  failHealthCheck(sim, 5);
  const { faults } = await answerOf(sim, async (context) =>
    readClusterHealth(context, await anyApiServer(context), sim.stack.declare().nodes),
  );
  expect(faults).toEqual([]);
});

test("a preview does not wait for a check that has been failing for long", async () => {
  const sim = await smallCluster();
  sim.stack.patch("kubelet", "w1");
  failHealthCheck(sim, 3600);
  sim.wait(60);
  const start = sim.cluster.scheduler.now;
  await sim.preview();
  expect(sim.cluster.scheduler.now - start).toBeLessThan(5);
});

test("a busy cluster is upgraded unattended", async () => {
  const sim = await smallCluster({ controlPlane: 3, workers: 2 });
  sim.cluster.isBusy = true;
  Object.assign(sim.stack, { talosVersion: "v1.14.2", kubernetesVersion: "v1.36.0" });
  await converge(sim);
});

test("an API server that is not ready for a moment does not make an edit a repair", async () => {
  const sim = await smallCluster({ controlPlane: 3 });
  sim.stack.patch("kubelet", "c2");
  const until = sim.cluster.scheduler.now + 8;
  const unmetConditions = [{ name: "staticPods", reason: "kube-apiserver not ready" }];
  rewriteTalos("machineStatus", (each) =>
    sim.cluster.scheduler.now < until ? { ...each, unmetConditions } : each,
  );
  expect((await sim.preview()).work.actions).toMatchObject([{ phase: "apply" }]);
});
