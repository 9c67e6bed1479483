/** The number and order of requests to Talos. Each request, or combined request, starts talosctl. */

import { expect, test, vi } from "vitest";
import { assertPeersAllow } from "../../../lib/rollout/gates/peers.ts";
import { allProbes } from "../../../lib/rollout/model/conditions.ts";
import { runProbes } from "../../../lib/rollout/probes/probes.ts";
import { answerOf, declaredNode, ignoreCalls } from "../support/decisions.ts";
import { smallCluster } from "../support/helpers.ts";

test("the probes of a node read its sandbox image once", async () => {
  const sim = await smallCluster();
  const node = declaredNode(sim, "w1");
  const probed = { node, config: node.machineConfig, peers: sim.stack.declare().nodes };

  const reads = await answerOf(sim, async (context) => {
    const read = vi.spyOn(context.talos, "sandboxImage");
    await runProbes(context, probed, allProbes);
    return read.mock.calls;
  });

  expect(reads).toEqual([[node.address]]);
});

test("the peers are read at the same time, even if one handshake is slow", async () => {
  const sim = await smallCluster({ controlPlane: 3 });
  const scope = { node: declaredNode(sim, "w1"), peers: sim.stack.declare().nodes };
  const times: number[] = [];

  await answerOf(sim, (context) => {
    const { talos, clock, signal } = context;
    const services = talos.services.bind(talos);
    vi.spyOn(talos, "probe").mockImplementationOnce(async () => {
      await clock.sleep(1, signal);
      return "trusted";
    });
    vi.spyOn(talos, "services").mockImplementation((address) => {
      times.push(clock.now());
      return services(address);
    });
    return assertPeersAllow(context, scope);
  });

  expect(times).toEqual(Array(3).fill(times[0]));
});

test("the probes that need no pod start none, and a worker has no endpoint to test", async () => {
  const sim = await smallCluster();
  const node = declaredNode(sim, "w1");
  const probed = { node, config: node.machineConfig, peers: [] };
  ignoreCalls(sim, "GET");
  const results = await answerOf(sim, (context) =>
    runProbes(context, probed, ["TimeServerAnswers", "EndpointAnswers"]),
  );
  expect(results).toMatchObject([{ type: "TimeServerAnswers", kind: "passed" }]);
});

test.each([
  [2, 0],
  [30, 9],
])("a pod that takes %i seconds has its events read %i times", async (seconds, count) => {
  const sim = await smallCluster();
  sim.cluster.requestSeconds = 0.001;
  sim.machine("w1").podStartSeconds = seconds;
  const read = vi.spyOn(sim.cluster.probePods, "read");
  const probed = { node: declaredNode(sim, "w1"), config: "", peers: [] };
  await answerOf(sim, (context) => runProbes(context, probed, ["PodStarts"]));
  expect(read.mock.calls.filter(([path]) => path.includes("/events"))).toHaveLength(count);
});
