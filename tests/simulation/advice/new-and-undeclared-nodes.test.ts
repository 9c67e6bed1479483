/** A node that is about to join, or has left the stack file, keeps nobody from going on. */

import { describe, expect, test } from "vitest";
import { Simulation } from "../simulation.ts";
import { expectFailed, smallCluster } from "../support/helpers.ts";

describe("a new member that waits while a minor version is being taken back", () => {
  async function checksOf(allow: readonly string[]) {
    const sim = await Simulation.running();
    sim.cluster.workloads.add("DaemonSet", "driver", {
      failsOn: ({ hostname, image }) => hostname === "c3" && image.talosVersion === "v1.15.0",
    });
    sim.wait(60);
    sim.stack.talosVersion = "v1.15.0";
    expectFailed(await sim.up(), ["halted"]);
    sim.addNode("c4");
    sim.wait(120);
    sim.stack.talosVersion = "v1.14.1";
    return (await sim.preview({ allow })).prevented.refusals.map(({ check }) => check);
  }

  test("is compared with the versions after the plan", async () => {
    expect(await checksOf(["downgrade/v1.15.0"])).not.toContain("talos-skew");
  });

  test("is refused if the members may not go back", async () => {
    expect(await checksOf([])).toContain("talos-skew");
  });
});

test.each([
  ["has left the stack file", true],
  ["is paused", false],
])(
  "a stop at the lost copies of a node that %s offers its removal: %s",
  async (_, isUndeclared) => {
    const sim = await smallCluster({ workers: 4, storage: "ceph" });
    sim.wipe("w1");
    sim.inject("powerOff", "w1");
    sim.wait(900);
    if (isUndeclared) sim.stack.remove("w1");
    else sim.stack.node("w1").paused = true;
    sim.stack.talosVersion = "v1.14.2";
    const run = await sim.up();
    expectFailed(run, ["preflight"]);
    expect(run.remedies.some(({ action }) => action === "remove-node")).toBe(isUndeclared);
  },
);
