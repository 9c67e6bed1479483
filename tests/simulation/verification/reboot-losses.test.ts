/** What a node had before a reboot, such as a volume or a GPU, it must have again afterwards. */

import { describe, expect, test } from "vitest";
import type { OsSettingsStatus } from "../../../lib/clients/talos/diagnostics.ts";
import type { Patch } from "../model/machine-config.ts";
import { merge } from "../model/machine-config.ts";
import { type Setup, Simulation } from "../simulation.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  rewriteNode,
  rewriteTalos,
  smallCluster,
} from "../support/helpers.ts";
import { otherSchematic } from "../support/stack.ts";

const drbd = { machine: { kernel: { modules: [{ name: "drbd" }] } } };
const mismatch = "filesystem type mismatch: xfs != ext4";

describe.each<{ patch: Patch; fault: OsSettingsStatus; cause: string }>([
  {
    patch: drbd,
    fault: { modules: { loaded: [], errors: { drbd: "module not found" } } },
    cause: "module drbd has no effect: module not found",
  },
  {
    patch: "volume",
    fault: { volumes: { "u-data": { phase: "failed", error: mismatch } } },
    cause: `volume u-data does not work: ${mismatch}`,
  },
])("a setting that stops working ($cause)", ({ patch, fault, cause }) => {
  async function breakingWhen(isBroken: (sim: Simulation) => boolean): Promise<Simulation> {
    const sim = await Simulation.running({ patches: [patch] });
    rewriteTalos("osSettings", (status) => (isBroken(sim) ? { ...status, ...fault } : status));
    return sim;
  }
  const runsOtherSchematic = (sim: Simulation) =>
    sim.machine("c1").image.schematicId === otherSchematic;

  test("halts an upgrade at the first node, until the schematic is reverted", async () => {
    const sim = await breakingWhen(runsOtherSchematic);
    const { schematicId } = sim.stack;
    sim.stack.schematicId = otherSchematic;
    const run = await sim.up();
    expectFailed(run, ["verification-failed", cause]);
    expect(disruptionsOf(run)).toEqual(["drain c1", "upgrade c1"]);
    expect(disruptionsOf(await sim.up())).toEqual([]);
    expectFailed(await sim.reboot("c2"), ["halted", "c1 (192.0.2.11) has not passed"]);

    sim.stack.schematicId = schematicId;
    await converge(sim);
  });

  test("does not halt an upgrade if the same run removes it from the config", async () => {
    const sim = await breakingWhen(runsOtherSchematic);
    sim.stack.schematicId = otherSchematic;
    sim.stack.revert(patch);
    await converge(sim);
  });

  test("halts phoebe reboot", async () => {
    const sim = await breakingWhen(({ cluster }) => cluster.machines[0]?.boots === 2);
    const run = await sim.reboot();
    expectFailed(run, ["verification-failed", cause]);
    expect(disruptionsOf(run)).toEqual(["drain c1", "reboot c1"]);
  });

  test("rolls back an edit of another setting", async () => {
    const sim = await breakingWhen(({ cluster }) => cluster.machines[0]?.boots === 2);
    sim.stack.patch("needsReboot");
    expectFailed(await sim.up(), ["rolled-back", new RegExp(cause)]);
  });

  test("is only a warning if it did not work before either", async () => {
    const sim = await breakingWhen(() => true);
    sim.stack.schematicId = otherSchematic;
    expect((await converge(sim)).log.join("\n")).toMatch(new RegExp(`warning: c1.*${cause}`));
  });
});

describe("a node that has no GPU after its reboot", () => {
  async function losingGpu(setup?: Setup) {
    const sim = await smallCluster(setup);
    rewriteNode("w1", (node) =>
      sim.machine("w1").boots > 1 ? merge(node, { status: { allocatable: { gpu: "0" } } }) : node,
    );
    sim.stack.patch("needsReboot", "w1");
    return sim;
  }

  test("fails verification, with the setting that accepts it", async () => {
    const sim = await losingGpu();
    expectFailed(await sim.up(), [
      "rollback-failed",
      { fact: "the resource gpu", override: "node/w1/gpu" },
    ]);
    await converge(sim, { allow: ["node/w1/gpu"] });
    expect(sim.isCordoned("w1")).toBe(false);
  });

  test("passes if the edit removes a sysctl or kernel module, which may have provided it", async () => {
    const sim = await losingGpu({ patches: ["sysctl"] });
    sim.stack.revert("sysctl");
    await converge(sim);
  });
});
