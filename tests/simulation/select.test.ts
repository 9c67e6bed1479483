/** Tests the facts that let a change leave gates out: a NotReady node, and an outage of the API. */
import { expect, test } from "vitest";
import { readFacts, selectGates } from "../../lib/rollout/gates/select.ts";
import { repairScopeOf } from "../../lib/rollout/model/skips.ts";
import { areAllApiServersDown } from "../../lib/rollout/observe/observe.ts";
import { answerOf, declaredNode, ignoreCalls, rowsOf, setNodeReady } from "./decisions.ts";
import { rewriteTalos, smallCluster } from "./helpers.ts";
import { noAnswer } from "./model/process.ts";
import { Simulation } from "./simulation.ts";

/** Whether a reboot of w1 has to pass the storage gate and a drain. */
async function needsStorageAndDrain(sim: Simulation): Promise<boolean> {
  const node = declaredNode(sim, "w1");
  const request = {
    disruption: "reboot",
    node,
    skipScope: repairScopeOf(node),
    peers: [],
  } as const;
  const gates = await answerOf(sim, async (context) =>
    selectGates(context, request, await readFacts(context, request)),
  );
  expect(gates.includes("storage")).toBe(gates.includes("drain"));
  return gates.includes("drain");
}

// The status Unknown is Kubernetes's own finding that the kubelet has stopped reporting.
test.each(rowsOf(true, false, false, true))(
  "a Node with Ready %s needs the storage gate and a drain: %s",
  async (input, expected) => {
    const sim = await smallCluster();
    setNodeReady("w1", input);
    expect(await needsStorageAndDrain(sim)).toBe(expected);
  },
);

test("a node without a Node needs the storage gate", async () => {
  const sim = await smallCluster();
  sim.cluster.nodes.delete("w1");
  expect(await needsStorageAndDrain(sim)).toBe(true);
});

test.each(["GET /api/v1/nodes", "GET /apis"])(
  "no gate is left out if %s gets no answer",
  async (call) => {
    const sim = await smallCluster();
    ignoreCalls(sim, call);
    await expect(needsStorageAndDrain(sim)).rejects.toThrow("waiting for the Kubernetes API");
  },
);

test.each([
  ["is down too", true],
  ["is in maintenance mode", true],
  ["runs", false],
  ["is in an unknown state", false],
  ["gives no answer", false],
] as const)(
  "two API servers are down, and the third %s: an outage (%s)",
  async (third, expected) => {
    const sim = await Simulation.running({ controlPlane: 3, workers: 0 });
    if (third === "is in maintenance mode") sim.wipe("c3");
    sim.wait(20);
    rewriteTalos("apiServerState", (_, address) => {
      if (address !== sim.machine("c3").address || third === "is down too") return "down";
      if (third === "gives no answer") throw noAnswer;
      return third === "runs" ? "running" : "unknown";
    });
    expect(await answerOf(sim, areAllApiServersDown)).toBe(expected);
  },
);
