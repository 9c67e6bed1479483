/**
 * Tests phoebe's record of each node: when it is lost, and what a worker gains by writing to its own
 * Node instead.
 */
import { describe, expect, test } from "vitest";
import { ApiError } from "../../../lib/util/errors.ts";
import { noAnswer } from "../model/process.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  disruptionsOf,
  expectStopped,
  previewText,
  smallCluster,
  throwing,
} from "../support/helpers.ts";

/** Returns a cluster whose upgrade has stopped at w1, which has lost a disk. */
async function afterFailedUpgrade() {
  const sim = await smallCluster({ workers: 2 });
  sim.inject("losesDiskOnReboot", "w1");
  sim.stack.talosVersion = "v1.14.2";
  await sim.up();
  return sim;
}

describe("a worker that erases the annotations of its Node", () => {
  const erase = (sim: Simulation) =>
    sim.cluster.patchNode("w1", { metadata: { annotations: null } });

  test("does not let its failed upgrade spread", async () => {
    const sim = await afterFailedUpgrade();
    erase(sim);
    expectStopped(await sim.up(), ["verification-failed", "the disk"]);
  });

  test("does not hold up the repair of the control plane", async () => {
    const sim = await smallCluster();
    erase(sim);
    sim.drift("c1", "crashKubelet");
    sim.wait(120);
    await converge(sim);
  });
});

test("records that cannot be read do not count as absent", async () => {
  const sim = await afterFailedUpgrade();
  sim.onEveryCall((call) => {
    if (/node-record|phoebe-node-/.test(call)) throw new ApiError(503, "overloaded");
  });
  const run = await sim.up();
  expect([run.outcome, disruptionsOf(run)]).toEqual(["failed", []]);
});

test("a record is created although the answer to its creation is lost", async () => {
  const sim = Simulation.unmanaged({ controlPlane: 1, workers: 1 });
  sim.stack.patch("kubelet");
  sim.after(
    (call) => /^POST .*configmaps$/.test(call) && "unverified" in sim.recordOf("w1"),
    throwing(noAnswer),
  );
  await converge(sim);
  expect(Object.keys(sim.recordOf("w1")).sort()).toEqual([
    "format",
    "generation",
    "image",
    "nodeIp",
  ]);
});

test("a run that is killed between the uncordon and the record verifies the node again", async () => {
  const sim = await smallCluster();
  sim.stack.patch("needsReboot", "w1");
  sim.after("reboot w1", () => sim.after("PATCH /api/v1/nodes/w1", () => sim.kill()));
  await sim.up();
  expect(sim.isCordoned("w1")).toBe(false);
  expect((await sim.preview()).work.actions).toMatchObject([{ type: "verify", hostname: "w1" }]);
  expect((await converge(sim)).changes).toEqual([]);
});

test("a Node that registers again has no record, and is adopted", async () => {
  const sim = await smallCluster();
  sim.cluster.nodes.delete("w1");
  sim.wait(120);
  sim.cluster.reconcile();
  expect(sim.recordOf("w1")).toEqual({});
  expect((await converge(sim)).changes).toEqual([]);
  expect([sim.recordOf("w1").generation, await previewText(sim)]).toEqual(["1", ""]);
});

test("a reinstall keeps the record, so the same generation permits no second one", async () => {
  const sim = await smallCluster();
  const loseDiskAndState = () => {
    sim.wipe("w1");
    sim.wait(300);
    sim.losePulumiState();
  };
  loseDiskAndState();
  sim.stack.node("w1").generation = 2;
  await converge(sim);
  loseDiskAndState();
  expectStopped(await sim.up(), ["blocked", { check: "reinstall" }]);
});

// The kubelet is the authority on its Node's status, so phoebe cannot tell this from a real fault.
test("a worker that claims to be NotReady is repaired first, with a warning", async () => {
  const sim = await smallCluster({ workers: 2 });
  sim.cluster.kubeletLies.set("w2", { conditions: [{ type: "Ready", status: "False" }] });
  sim.stack.patch("kubelet");
  const { changes, log } = await sim.up();
  expect(changes).toEqual(["w2", "c1", "w1"].map((name) => `applyConfig ${name} no-reboot`));
  expect(log.join("\n")).toContain("warning: w2: an earlier problem");
});

test("a recorded worker that claims not to have registered keeps its turn", async () => {
  const sim = await smallCluster({ workers: 2 });
  sim.cluster.kubeletLies.set("w2", { nodeInfo: { bootID: "" } });
  sim.stack.patch("kubelet");
  const { changes } = await sim.up();
  expect(changes).toEqual(["c1", "w1", "w2"].map((name) => `applyConfig ${name} no-reboot`));
});
