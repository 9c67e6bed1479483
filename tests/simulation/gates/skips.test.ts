/** A skip covers one gate of one node, ends by itself, and is shown. Storage halts have a cause. */
import { describe, expect, test } from "vitest";
import { formatPlan } from "../../../lib/rollout/format/plan.ts";
import { gates } from "../../../lib/rollout/model/gate-table.ts";
import { backupCheck } from "../model/addons.ts";
import { Simulation } from "../simulation.ts";
import {
  advisedSkips,
  converge,
  disruptionsOf,
  expectFailed,
  expectStopped,
  skipsWithoutApi,
  smallCluster,
} from "../support/helpers.ts";

describe("a skip", () => {
  test("for the repair of two nodes covers neither the others nor the next upgrade", async () => {
    const sim = await Simulation.running({ workers: 3, storage: "longhorn" });
    for (const hostname of ["c1", "c2"]) sim.drift(hostname, "crashEtcd", "reboot");
    sim.wait(120);
    sim.stack.talosVersion = "v1.14.2";
    const allow = skipsWithoutApi("c1", "c2");
    const run = await converge(sim, {
      allow: [...allow, "check/image-drift/c1", "check/image-drift/c2"],
    });
    expect(disruptionsOf(run)).toEqual([
      "reboot c1",
      "reboot c2",
      ...sim.stack.nodes.flatMap(({ hostname }) => [`drain ${hostname}`, `upgrade ${hostname}`]),
    ]);
  });

  test.each<[string, (sim: Simulation) => unknown]>([
    ["skip/peers/c1", (sim) => sim.inject("unreachable", "w1")],
    ["skip/drain/c1", (sim) => sim.inject("drainBlocked", "c1")],
  ])("%s is advised by its gate, and covers one change of a healthy node", async (skip, fault) => {
    const sim = await smallCluster({ workers: 2, storage: "longhorn" });

    sim.user.looksForStops = false;
    fault(sim);
    sim.stack.patch("needsReboot", "c1");
    const allow = advisedSkips(await sim.up());
    expect(allow).toEqual([expect.stringMatching(`^${skip}@`)]);
    const run = await sim.up({ allow });
    expect(run.changes).toContain("reboot c1");
    expect(run.log.join()).toMatch(/c1: skipping the \w+ check/);

    sim.stack.revert("needsReboot");
    expect((await sim.up({ allow })).changes).not.toContain("reboot c1");
  });

  test("that is advised keeps the earlier ones", async () => {
    const sim = await smallCluster({ storage: "longhorn" });
    sim.stack.healthChecks = [backupCheck];
    sim.user.looksForStops = false;
    sim.inject("backupRunning");
    sim.inject("drainBlocked", "w1");
    sim.stack.patch("needsReboot", "w1");
    const first = advisedSkips(await sim.up());
    await converge(sim, { allow: advisedSkips(await sim.up({ allow: first })) });
  });

  test("allows an edit that restores access to the API", async () => {
    const sim = await smallCluster();
    const restoreAccess = sim.inject("apiUnreachable");
    sim.stack.patch("network", "c1");
    const allow = advisedSkips(await sim.up());
    sim.after("applyConfig c1 try", restoreAccess);
    await converge(sim, { allow });
  });

  test("of the snapshot covers one node's Kubernetes upgrade", async () => {
    const sim = await smallCluster();
    sim.inject("snapshotFails");
    sim.stack.kubernetesVersion = "v1.35.2";
    const allow = advisedSkips(await sim.up());
    expect((await sim.up({ allow })).changes).toEqual(["applyConfig c1 no-reboot"]);
  });

  test("without an ID does not cover a healthy node", async () => {
    const sim = await smallCluster({ storage: "longhorn" });
    sim.inject("storageError");
    sim.stack.patch("needsReboot", "w1");
    expectStopped(await sim.up({ allow: ["skip/storage/w1"] }), ["storage-degraded"]);
  });

  test("for one node does not cover the removal of another", async () => {
    const sim = await smallCluster({ workers: 2 });
    sim.inject("drainBlocked", "w2");
    sim.user.exported = { allow: ["skip/drain/w1"] };
    expectFailed(await sim.removeNode("w2", "reset"), ["drain-blocked", "violate its budget"]);
  });

  test("shows in the preview, with what it does now", async () => {
    const sim = await smallCluster({ workers: 3 });
    sim.inject("kubeletDown", "w1");
    sim.wait(120);
    sim.stack.patch("needsReboot", "w1", "w2");
    const allow = [
      "skip/peers/w1",
      "skip/drain/w2",
      "skip/peers/w2@000000",
      "skip/drain/w3",
      "skip/drain/w9",
    ] as const;
    const text = formatPlan(await sim.preview({ allow })).join("\n");
    expect(text).toMatch(/peers\/w1 .* skips the peers check for w1 until it is healthy/);
    expect(text).toMatch(
      /drain\/w2 .* w2 is healthy. skip\/drain\/w2@\w{6} would cover its next change/,
    );
    expect(text).toMatch(/peers\/w2@000000 .* has ended/);
    expect(text).toMatch(/drain\/w3 .* has no effect/);
    expect(text).toMatch(/drain\/w9 .* is not in the stack file/);
  });
});

describe("skipping gates", () => {
  test("never skips the data check", async () => {
    const sim = await smallCluster({ storage: "longhorn" });
    sim.cluster.storage.addDetached("single", [sim.machine("w1")]);
    const allow = gates.map((gate) => `skip/${gate}/w1`);
    expectStopped(await sim.removeNode("w1", "reset", { allow }), [
      "only-copy",
      "Longhorn volume single",
    ]);
  });
});
