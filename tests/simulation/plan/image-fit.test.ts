/** An image has to fit its machine's board and firmware. */

import { describe, expect, test } from "vitest";
import { Simulation } from "../simulation.ts";
import {
  converge,
  expectRefused,
  expectStopped,
  previewText,
  rewriteTalos,
  smallCluster,
} from "../support/helpers.ts";
import { oneRunNamesOf } from "../support/stops.ts";

describe("a board's overlay", () => {
  test.each([
    ["running", smallCluster],
    ["new", () => new Simulation({ controlPlane: 1 })],
  ])("is refused for a %s amd64 machine, but not for arm64", async (_, create) => {
    const sim = await create();
    sim.stack.schematicId = "board";
    expectStopped(await sim.up(), { check: "board-overlay" });
    for (const machine of sim.cluster.machines) machine.architecture = "arm64";
    await converge(sim);
  });

  test("gets a warning only in an upgrade that drops it", async () => {
    const sim = await smallCluster({ stack: { schematicId: "board" } });
    sim.stack.talosVersion = "v1.14.2";
    expect(await previewText(sim)).not.toContain("overlay");
    sim.stack.schematicId = "plain";
    expect(await previewText(sim)).toContain("the board may not start again");
  });
});

describe.each(["v1.14.1", "v1.14.2"])("another Image Factory, with Talos %s", (talosVersion) => {
  async function moving(repository: string) {
    const stack = { schematicId: "a".repeat(64), installerSource: `old.example/${repository}` };
    const sim = await smallCluster({ stack });
    Object.assign(sim.stack, { talosVersion, installerSource: `new.example/${repository}` });
    return sim;
  }

  test("is shown in the plan", async () => {
    const sim = await moving("metal-installer");
    expect(await previewText(sim)).toContain("Factory changes from old.example to new.example");
    expect((await sim.up()).error).toBe("");
  });

  test("needs an override with SecureBoot", async () => {
    const sim = await moving("metal-installer-secureboot");
    if (talosVersion === "v1.14.2") rewriteTalos("usesSecureBoot", () => true);
    const run = await sim.up();
    expectRefused(run, "secure-boot-factory", "check/secure-boot-factory/c1");
    expect((await sim.up({ allow: oneRunNamesOf(run) })).error).toBe("");
  });
});
