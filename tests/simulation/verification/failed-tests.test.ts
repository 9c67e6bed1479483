/** A test that fails at the end of a run fails the run, and every rerun. */

import { describe, expect, test } from "vitest";
import { backupCheck } from "../model/addons.ts";
import { Simulation } from "../simulation.ts";
import { converge, expectFailed, type Reason, smallCluster } from "../support/helpers.ts";
import { addReleases } from "../support/releases.ts";
import { defaultTimeouts } from "../support/stack.ts";
import { lastingNamesOf } from "../support/stops.ts";

async function expectNeverGreen(sim: Simulation, reason: Reason) {
  for (const _ of ["first", "rerun"]) expectFailed(await sim.up(), reason);
}

describe("a new node", () => {
  async function withCutOffNode() {
    const sim = await smallCluster({ workers: 2 });
    sim.addNode("w3");
    sim.cluster.probePods.isCutOff = ({ hostname }) => hostname === "w3";
    return sim;
  }
  const cutOff: Reason = ["untested", { fact: /^w3: /, override: "node/w3/pod-network" }];

  test("fails the run while its pods reach no other node", async () => {
    const sim = await withCutOffNode();
    await expectNeverGreen(sim, cutOff);
    sim.cluster.probePods.isCutOff = () => false;
    await converge(sim);
    expect(sim.cluster.baseline).toBeUndefined();
  });

  test("is tested again once it is unpaused, although a run has succeeded without it", async () => {
    const sim = await withCutOffNode();
    expectFailed(await sim.up(), cutOff);
    sim.stack.node("w3").paused = true;
    await converge(sim);
    expect((await sim.up()).steps).toEqual([]);
    sim.stack.node("w3").paused = false;
    await expectNeverGreen(sim, cutOff);
    sim.cluster.probePods.isCutOff = () => false;
    await converge(sim);
    expect((await sim.up()).steps).toEqual([]);
  });

  test("is not covered by the overrides for tests that work nowhere", async () => {
    const sim = await withCutOffNode();
    sim.stack.allow = ["untested/pod-network", "untested/cluster-dns"];
    expectFailed(await sim.up(), cutOff);
  });

  test("is tested by the next run, if its own run is killed", async () => {
    const sim = await withCutOffNode();
    sim.before(
      (call) => call.startsWith("POST") && call.endsWith("/services"),
      () => sim.kill(),
    );
    expect((await sim.up()).outcome).toBe("killed");
    expectFailed(await sim.up(), cutOff);
  });

  test("needs no overrides of its own where a policy isolates all test pods", async () => {
    const sim = await smallCluster();
    sim.cluster.probePods.areIsolated = true;
    sim.addNode("w2");
    sim.stack.allow = lastingNamesOf(await sim.up());
    sim.addNode("w3");
    await converge(sim);
  });
});

describe("a new cluster", () => {
  const newCluster = () => new Simulation({ controlPlane: 1, workers: 1, stack: defaultTimeouts });

  test("fails the run while it has no DNS", async () => {
    const sim = newCluster();
    sim.cluster.probePods.hasDns = () => false;
    await expectNeverGreen(sim, ["untested", { permanentOverride: "untested/cluster-dns" }]);
  });

  test("may take minutes to start its DNS servers", async () => {
    const sim = newCluster();
    sim.cluster.probePods.hasDns = () => false;
    sim.after("bootstrap", () => sim.later(500, () => (sim.cluster.probePods.hasDns = () => true)));
    await converge(sim);
  });
});

describe("a health check that passed before the rollout", () => {
  async function upgrading() {
    const sim = await smallCluster({ stack: { ...defaultTimeouts, healthChecks: [backupCheck] } });
    sim.stack.talosVersion = "v1.14.2";
    return sim;
  }

  test("fails the run if it fails after the last node, until the check is removed", async () => {
    const sim = await upgrading();
    sim.after("upgrade w1", () => sim.inject("backupRunning"));
    await expectNeverGreen(sim, ["health-check-fails"]);
    sim.stack.healthChecks = [];
    await converge(sim);
  });

  test("gets its timeout to pass again", async () => {
    const sim = await upgrading();
    sim.after("upgrade w1", () => sim.injectFor(240, "backupRunning"));
    await converge(sim);
  });
});

test("a release fails the run if its DaemonSet is left without pods", async () => {
  const sim = await smallCluster();
  addReleases(sim);
  const cache = sim.cluster.workloads.add("DaemonSet", "cache", { release: "dns", rolls: true });
  sim.wait(60);
  const [, dns] = sim.stack.releases;
  Object.assign(dns ?? {}, { edit: () => Object.assign(cache, { on: [], version: 2 }) });
  const override = "daemonset/apps/cache=2";
  expectFailed(await sim.up(), [
    "release-not-ready",
    { fact: "no longer runs on any node", override },
  ]);
  await converge(sim, { allow: [override] });
});

describe("an app that is updated during a rollout, and crashes,", () => {
  test("halts it if no unchanged node shows the cause, and the halt says so", async () => {
    const sim = await smallCluster({ workers: 0 });
    const app = sim.cluster.workloads.add("Deployment", "photos", { badVersion: 2 });
    sim.after("upgrade c1", () => app.version++);
    sim.stack.talosVersion = "v1.14.2";
    await expectNeverGreen(sim, ["halted", "the cause may be that update or this rollout"]);
    app.version++;
    await converge(sim);
  });

  test("does not halt it if the update has also failed on an unchanged node", async () => {
    const sim = await smallCluster({ workers: 2 });
    const app = sim.cluster.workloads.add("DaemonSet", "logs", { badVersion: 2 });
    sim.after("upgrade c1", () => app.version++);
    sim.stack.talosVersion = "v1.14.2";
    expect((await converge(sim)).log.join("\n")).toMatch(/warning: .*apps\/logs/);
  });
});

test("a halt does not end because the app that has failed is scaled to zero", async () => {
  const sim = await smallCluster({ workers: 2 });
  const app = sim.cluster.workloads.add("Deployment", "plex", {
    on: ["w1"],
    failsOn: ({ active }) => active?.text.includes("10250") === true,
  });
  sim.wait(60);
  sim.stack.patch("network");
  expectFailed(await sim.up(), ["halted", "plex"]);
  app.replicas = 0;
  expectFailed(await sim.up(), [
    "halted",
    { fact: "scaled to zero", override: "deployment/apps/plex=1" },
  ]);
  sim.stack.revert("network");
  await converge(sim);
});
