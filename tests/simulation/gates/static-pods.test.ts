/** A control plane node that works, but whose config would give it no pods after a boot. */

import { describe, expect, test } from "vitest";
import { Simulation } from "../simulation.ts";
import { converge, disruptionsOf, previewText, rewriteTalos } from "../support/helpers.ts";
import { actionsOf, oneRunNamesOf } from "../support/stops.ts";

/** c1 has a typo in its audit policy, which the stack declares too. */
async function clusterWithTypo(origin: string, controlPlane = 1) {
  const sim = await Simulation.running({ controlPlane, workers: 1 });
  sim.stack.patch("auditTypo", "c1");
  if (origin === "talosctl") sim.drift("c1", "auditTypo");
  else {
    sim.after("applyConfig c1 no-reboot", () => sim.kill());
    await sim.up();
  }
  sim.wait(900);
  return sim;
}

function upgrade(sim: Simulation) {
  sim.stack.talosVersion = "v1.14.2";
  return sim.up();
}

function edit(sim: Simulation) {
  sim.stack.patch("needsReboot");
  return sim.up();
}

describe.each(["talosctl", "a killed run"])("with a typo from %s", (origin) => {
  test.each([
    ["an upgrade", 1, upgrade],
    ["an upgrade", 3, upgrade],
    ["an edit", 1, edit],
    ["phoebe reboot", 1, (sim: Simulation) => sim.reboot("c1")],
  ])("%s reboots none of %i nodes, until the typo is fixed", async (_, size, command) => {
    const sim = await clusterWithTypo(origin, size);
    const run = await command(sim);
    expect(disruptionsOf(run)).toEqual([]);
    expect(run.error).toContain("omitStage");
    expect(sim.machine("c1").apiServer.value).toBe(true);
    sim.stack.revert("auditTypo");
    await converge(sim);
  });
});

test("the preview warns, and the stop's first step is to fix the config", async () => {
  const sim = await clusterWithTypo("talosctl");
  sim.stack.talosVersion = "v1.14.2";
  expect(await previewText(sim)).toContain("c1: Talos cannot render its control plane pods");
  const run = await sim.up();
  expect(run.stops.map(({ code }) => code)).toEqual(["pods-not-rendered"]);
  expect(actionsOf(run)).toEqual(["fix", "allow"]);
});

test("the reboot can be allowed, as for a Talos that knows the setting", async () => {
  const sim = await clusterWithTypo("talosctl", 3);
  const allow = oneRunNamesOf(await upgrade(sim));
  expect(disruptionsOf(await sim.up({ allow }))).toContain("upgrade c1");
});

test("a node that has already lost its pods may reboot", async () => {
  const sim = await clusterWithTypo("talosctl", 3);
  sim.powerCycle("c1");
  sim.wait(600);
  expect(disruptionsOf(await sim.reboot("c1"))).toContain("reboot c1");
});

test("a node whose API server's state is unknown does not reboot", async () => {
  const sim = await clusterWithTypo("talosctl", 3);
  rewriteTalos("apiServerState", () => "unknown" as const);
  const run = await sim.reboot("c1");
  expect(disruptionsOf(run)).toEqual([]);
  expect(run.stops.map(({ code }) => code)).toEqual(["pods-not-rendered"]);
});
