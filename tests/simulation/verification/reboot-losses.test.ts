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
  killUpAfter,
  rewriteNode,
  rewriteTalos,
  smallCluster,
} from "../support/helpers.ts";
import { otherSchematic } from "../support/stack.ts";

const nbd = { machine: { kernel: { modules: [{ name: "nbd" }] } } };
const mismatch = "filesystem type mismatch: xfs != ext4";

describe.each<{ patch: Patch; fault: OsSettingsStatus; cause: string }>([
  {
    patch: nbd,
    fault: { modules: { loaded: [], errors: { nbd: "module not found" } } },
    cause: "module nbd has no effect: module not found",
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
    const isDeclared = (each: Simulation) =>
      /nbd|UserVolumeConfig/.test(each.machine("c1").active?.text ?? "");
    const sim = await breakingWhen((each) => runsOtherSchematic(each) && isDeclared(each));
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
    return sim;
  }

  test("fails verification, with the setting that accepts it", async () => {
    const sim = await losingGpu();
    sim.stack.patch("needsReboot", "w1");
    expectFailed(await sim.up(), [
      "rollback-failed",
      { fact: "the resource gpu", override: "node/w1/gpu" },
    ]);
    await converge(sim, { allow: ["node/w1/gpu"] });
    expect(sim.isCordoned("w1")).toBe(false);
  });

  const nvidia = { machine: { kernel: { modules: [{ name: "nvidia" }] } } };
  const nvidiaDocument = { apiVersion: "v1alpha1", kind: "KernelModuleConfig", name: "nvidia" };
  const withModule = { patches: [nvidia, "sysctl"] } satisfies Setup;
  const withExtension = { stack: { schematicId: "nvidia" } };
  type Row = [string, Setup, (stack: Simulation["stack"]) => unknown];
  const declare = (fields: object) => (stack: object) => Object.assign(stack, fields);

  test.each<Row>([
    ["an upgrade adds an extension", {}, declare({ talosVersion: "v1.14.2", schematicId: "zfs" })],
    ["an extension is added", {}, declare({ schematicId: "zfs" })],
    ["an extension is replaced", withExtension, declare({ schematicId: "nvidiaOpen" })],
    [
      "an upgrade removes an extension",
      withExtension,
      declare({ talosVersion: "v1.14.2", schematicId: "plain" }),
    ],
    [
      "a kernel argument is removed",
      { stack: { schematicId: "iommu" } },
      declare({ schematicId: "plain" }),
    ],
    [
      "an edit removes a sysctl, and changes something else",
      withModule,
      (stack) => [stack.revert("sysctl"), stack.patch("needsReboot", "w1")],
    ],
    ["a module is replaced", withModule, (stack) => [stack.revert(nvidia), stack.patch(nbd, "w1")]],
  ])("fails verification if %s", async (_, setup, edit) => {
    const sim = await losingGpu(setup);
    edit(sim.stack);
    const { outcome, error } = await sim.up();
    expect(outcome).toBe("failed");
    expect(error).toMatch(/no longer has the resource gpu.*node\/w1\/gpu/s);
  });

  const accepted = /warning: w1: accepted, because .* no longer has the resource gpu/;

  test.each<Row>([
    ["an extension", withExtension, declare({ schematicId: "plain" })],
    [
      "a module and a sysctl",
      withModule,
      (stack) => [stack.revert(nvidia), stack.revert("sysctl")],
    ],
    ["a module's document", { patches: [nvidiaDocument] }, (stack) => stack.revert(nvidiaDocument)],
    [
      "an extension and its module",
      { ...withExtension, ...withModule },
      (stack) => [declare({ schematicId: "plain" })(stack), stack.revert(nvidia)],
    ],
  ])("passes with a warning if the change only removes %s", async (_, setup, edit) => {
    const sim = await losingGpu(setup);
    edit(sim.stack);
    expect((await converge(sim)).log.join("\n")).toMatch(accepted);
  });

  test("gets that warning from the run that resumes the removal", async () => {
    const sim = await losingGpu(withExtension);
    sim.stack.schematicId = "plain";
    await killUpAfter(sim, "upgrade w1");
    expect((await converge(sim)).log.join("\n")).toMatch(accepted);
  });
});

test("a NotReady node that loses a disk in its reboot fails verification", async () => {
  const sim = await smallCluster();
  sim.stack.patch("needsReboot", "w1");
  sim.injectUntil("reboot w1", "kubeletDown", "w1");
  sim.inject("losesDiskOnReboot", "w1");
  sim.wait(120);
  const run = await sim.up();
  expect(run.outcome).toBe("failed");
  expect(run.error).toContain("it no longer has the disk");
});
