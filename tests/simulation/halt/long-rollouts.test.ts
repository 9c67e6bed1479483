/** Each run adds to the baseline whatever works when it starts, and excuses nothing. */

import { describe, expect, test } from "vitest";
import type { Machine } from "../model/machine.ts";
import type { Simulation } from "../simulation.ts";
import { converge, expectFailed, expectStopped } from "../support/helpers.ts";
import { storyCluster } from "../support/stories.ts";

/** Begins an upgrade, which stops after c1 without a halt, as at the end of a maintenance window. */
async function beginUpgrade(sim: Simulation): Promise<void> {
  sim.stack.talosVersion = "v1.14.2";
  const unblock = sim.inject("drainBlocked", "w1");
  expect((await sim.up()).outcome).toBe("failed");
  unblock();
}

const week = 7 * 86400;
const isUpgraded = ({ image }: Machine) => image.talosVersion === "v1.14.2";

describe.each(["down", "working"])(
  "what was %s when the rollout began, and has worked for a week,",
  (state) => {
    test("halts the rollout if it is an app that the next node breaks", async () => {
      const sim = await storyCluster();
      let isDown = state === "down";
      const app = sim.cluster.workloads.add("DaemonSet", "ingress", {
        on: ["w1", "w2", "w3"],
        failsOn: (machine) => isDown || isUpgraded(machine),
      });
      sim.wait(3600);
      await beginUpgrade(sim);
      isDown = false;
      sim.cluster.reconcile();
      sim.wait(week);
      expectFailed(await sim.up(), ["halted", "apps/ingress"]);
      expect(sim.cluster.workloads.readyCountOf(app)).toBe(2);
    });

    test("stops the rollout if it is the way out to the internet", async () => {
      const sim = await storyCluster();
      const { probePods } = sim.cluster;
      probePods.hasEgress = (machine) => machine.isControlPlane || !isUpgraded(machine);
      probePods.isOutsideUp = state === "working";
      await beginUpgrade(sim);
      probePods.isOutsideUp = true;
      sim.wait(week);
      expectFailed(await sim.up(), ["verification-failed", { nodes: ["w1"] }]);
    });
  },
);

test("what has broken between two runs is not excused", async () => {
  const sim = await storyCluster();
  let isDown = false;
  sim.cluster.workloads.add("DaemonSet", "ingress", { failsOn: () => isDown });
  sim.wait(3600);
  await beginUpgrade(sim);
  isDown = true;
  sim.cluster.reconcile();
  sim.wait(week);
  expectStopped(await sim.up(), ["halted", "apps/ingress"]);
});

test("what is still down holds nothing up", async () => {
  const sim = await storyCluster();
  sim.cluster.workloads.add("DaemonSet", "ingress", { failsOn: () => true });
  sim.cluster.probePods.isOutsideUp = false;
  sim.wait(3600);
  await beginUpgrade(sim);
  sim.wait(week);
  await converge(sim);
});
