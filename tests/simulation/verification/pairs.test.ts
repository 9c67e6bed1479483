/** After an edit of the network, the last step tests every pair of nodes. */

import { expect, test } from "vitest";
import { clusterProber } from "../../../lib/rollout/probes/cluster.ts";
import { answerOf } from "../support/decisions.ts";
import { converge, expectFailed } from "../support/helpers.ts";
import { has, storyCluster } from "../support/stories.ts";

const setup = { controlPlane: 3, workers: 3 };
const hostnames = ["c1", "c2", "c3", "w1", "w2", "w3"];
const pairs = hostnames.flatMap((a, index) =>
  hostnames.slice(index + 1).map((b) => [a, b] as const),
);

test.each(pairs)("an edit of %s that cuts it off from %s fails the run", async (edited, other) => {
  const sim = await storyCluster(setup);
  sim.cluster.partitions.add({
    breaks: "traffic",
    cutsOff: (cause, victim) => has(cause, "network") && victim.hostname === other,
  });
  sim.stack.patch("network", edited);
  expectFailed(await sim.up(), "a new pod");
});

test.each([
  ["c1", "w2"],
  ["w1", "w2"],
])("%s and %s, which could not reach each other before, hold no edit up", async (a, b) => {
  const sim = await storyCluster(setup);
  sim.cluster.partitions.add({
    breaks: "traffic",
    cutsOff: (cause, victim) => cause.hostname === a && victim.hostname === b,
  });
  sim.stack.patch("network", "c2");
  await converge(sim);
});

test("testing all pairs takes one server and one test pod on each node", async () => {
  const sim = await storyCluster(setup);
  const nodes = sim.stack.declare().nodes;
  const probes = Object.fromEntries(hostnames.map((each) => [each, ["PodReachable" as const]]));
  await answerOf(sim, (context) => clusterProber(context, nodes, ["PodReachable"])({ probes }));
  expect(sim.cluster.probePods.created.toSorted()).toEqual(
    hostnames.flatMap((each) => [each, each]),
  );
});
