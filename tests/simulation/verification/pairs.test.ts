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

test.each(["has healed", "is still broken"])(
  "a later run excuses a pair only if it is still broken (it %s)",
  async (state) => {
    const sim = await storyCluster(setup);
    let isBroken = true;
    sim.cluster.partitions.add({
      breaks: "traffic",
      cutsOff: (cause, victim) =>
        cause.hostname === "w2" && victim.hostname === "c1" && (isBroken || has(cause, "network")),
    });
    sim.stack.patch("network", "w1", "w2");
    sim.before("applyConfig w2", () => sim.kill());
    expect((await sim.up()).outcome).toBe("killed");
    isBroken = state === "is still broken";
    sim.cluster.reconcile();
    sim.wait(7 * 86400);
    if (isBroken) await converge(sim);
    else expectFailed(await sim.up(), "a new pod");
  },
);

test("testing all pairs takes one server and one test pod on each node", async () => {
  const sim = await storyCluster(setup);
  const nodes = sim.stack.declare().nodes;
  const probes = Object.fromEntries(hostnames.map((each) => [each, ["PodReachable" as const]]));
  await answerOf(sim, (context) => clusterProber(context, nodes, ["PodReachable"])({ probes }));
  expect(sim.cluster.probePods.created.toSorted()).toEqual(
    hostnames.flatMap((each) => [each, each]),
  );
});

test("a new node whose patch cuts it off from one old node fails each run until the revert", async () => {
  const sim = await storyCluster({ controlPlane: 3, workers: 2 });
  sim.cluster.partitions.add({
    breaks: "traffic",
    cutsOff: (cause, victim) => has(cause, "network") && victim.hostname === "c2",
  });
  sim.addNode("w3");
  sim.wait(120);
  sim.stack.patch("network", "w3");
  expectFailed(await sim.up(), "a new pod on c2");
  expectFailed(await sim.up(), "a new pod");
  sim.stack.revert("network");
  await converge(sim);
});

test("an old node that no other node reaches does not fail a new node", async () => {
  const sim = await storyCluster({ controlPlane: 3, workers: 3 });
  sim.cluster.partitions.add({ breaks: "traffic", cutsOff: (cause) => cause.hostname === "w1" });
  sim.addNode("w4");
  sim.wait(120);
  expect((await sim.up()).outcome).toBe("succeeded");
});
