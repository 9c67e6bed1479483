/** What a node had before a reboot, such as a volume or a GPU, it must have again afterwards. */
import { describe, expect, test } from "vitest";
import type { OsSettingsStatus } from "../../lib/clients/talos/diagnostics.ts";
import { converge, disruptionsOf, rewriteApi, rewriteTalos, smallCluster } from "./helpers.ts";
import type { Json, Patch } from "./model/machine-config.ts";
import { Simulation } from "./simulation.ts";
import { otherSchematic } from "./stack.ts";

const drbd = { machine: { kernel: { modules: [{ name: "drbd" }] } } };
const mismatch = "filesystem type mismatch: xfs != ext4";

describe.each<{ patch: Patch; fault: OsSettingsStatus; cause: string }>([
  {
    patch: drbd,
    fault: { modules: { loaded: [], errors: { drbd: "module not found" } } },
    cause: "module drbd: module not found",
  },
  {
    patch: "volume",
    fault: { volumes: { "u-data": { phase: "failed", error: mismatch } } },
    cause: `volume u-data: ${mismatch}`,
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
    expect(run.error).toContain(cause);
    expect(disruptionsOf(run)).toEqual(["drain c1", "upgrade c1"]);
    expect(disruptionsOf(await sim.up())).toEqual([]);
    expect((await sim.reboot("c2")).error).toContain("c1 (192.0.2.11) has not passed");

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
    expect(run.error).toContain(cause);
    expect(disruptionsOf(run)).toEqual(["drain c1", "reboot c1"]);
  });

  test("rolls back an edit of another setting", async () => {
    const sim = await breakingWhen(({ cluster }) => cluster.machines[0]?.boots === 2);
    sim.stack.patch("needsReboot");
    expect((await sim.up()).error).toMatch(new RegExp(`was rolled back.*${cause}`));
  });

  test("is only a warning if it did not work before either", async () => {
    const sim = await breakingWhen(() => true);
    sim.stack.schematicId = otherSchematic;
    expect((await converge(sim)).log.join("\n")).toMatch(new RegExp(`warning: c1.*${cause}`));
  });
});

test("an edit that removes a GPU on purpose is accepted by following the message", async () => {
  const sim = await smallCluster();
  const withGpu = (node: Json) => ({
    ...node,
    status: { ...node.status, allocatable: { "nvidia.com/gpu": "1" } },
  });
  rewriteApi(/^\/api\/v1\/nodes/, (answer) => {
    if (sim.machine("w1").boots > 1) return answer;
    return answer.items ? { items: answer.items.map(withGpu) } : withGpu(answer);
  });
  const annotations = { "phoebe.dev/unverified": null };
  sim.after("reboot w1", () =>
    sim.later(60, () => sim.cluster.patchNode("w1", { metadata: { annotations } })),
  );

  sim.stack.patch("needsReboot", "w1");
  expect((await converge(sim)).log.join("\n")).toContain(
    "lacks the resource nvidia.com/gpu (if that is intended, run this before the wait ends: " +
      "kubectl annotate node w1 phoebe.dev/unverified-)",
  );
  expect(sim.isCordoned("w1")).toBe(false);
});
