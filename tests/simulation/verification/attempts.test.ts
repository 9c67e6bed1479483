/** How often a probe is tried before a change, and what then follows from its result. */

import { describe, expect, test } from "vitest";
import { allProbes } from "../../../lib/rollout/model/conditions.ts";
import { findWorkingProbes } from "../../../lib/rollout/probes/cluster.ts";
import { findRequiredProbes, tryProbes } from "../../../lib/rollout/probes/required.ts";
import { noAnswer } from "../model/process.ts";
import type { Simulation } from "../simulation.ts";
import { answerOf, declaredNode, ignoreCalls } from "../support/decisions.ts";
import { smallCluster } from "../support/helpers.ts";

const allButDns = allProbes.filter((type) => type !== "NamesResolve");

describe("the probe of DNS, before a node's change,", () => {
  const lose = (lostLookups: number) => (sim: Simulation) =>
    Object.assign(sim.cluster.probePods, { lostLookups });
  const fill = (sim: Simulation) => sim.cluster.workloads.fill(sim.machine("w1"));
  const slow = (sim: Simulation) => Object.assign(sim.machine("w1"), { podStartSeconds: 200 });

  // biome-ignore format: a table
  test.each([
    // if it         pods  pauses  is required afterwards
    ["passes",        1,   false,  true,   lose(0)],
    ["fails once",    2,   true,   true,   lose(1)],
    ["fails twice",   2,   true,   false,  lose(2)],
    ["is too slow",   3,   true,   true,   slow],
    ["has no room",   2,   false,  false,  fill],
  ])("if it %s, takes %i pods", async (_, pods, pauses, isRequired, arrange) => {
    const sim = await smallCluster();
    arrange(sim);
    const probed = { node: declaredNode(sim, "w1"), config: "", peers: [], isReady: true };
    const { seconds } = await sim.command(async (context) => {
      const required = await findRequiredProbes(context, probed, { required: allButDns });
      expect(required.includes("NamesResolve")).toBe(isRequired);
    });
    expect(sim.cluster.probePods.created).toHaveLength(pods);
    expect(seconds > 15).toBe(pauses);
  });
});

describe("the baseline's probes", () => {
  const probeW1 = (sim: Simulation, known = {}) =>
    answerOf(sim, (context) => findWorkingProbes(context, [declaredNode(sim, "w1")], known));

  test("that are known are kept, and do not run again", async () => {
    const sim = await smallCluster();
    const known = { c1: allProbes, w1: allProbes };
    expect((await probeW1(sim, known)).probes).toEqual(known);
    expect(sim.cluster.probePods.created).toEqual([]);
  });

  test.each<[string, string[], (sim: Simulation) => unknown]>([
    ["fail", ["NamesResolve"], (sim) => (sim.cluster.probePods.hasDns = () => false)],
    ["are too slow", [], (sim) => (sim.cluster.probePods.slowUntil = Infinity)],
    ["get no answer", [], (sim) => ignoreCalls(sim, "timeServerError")],
    ["have no room", [], (sim) => sim.cluster.workloads.fill(sim.machine("w1"))],
  ])("that %s are recorded as failed: %j", async (_, failed, arrange) => {
    const sim = await smallCluster();
    arrange(sim);
    expect(Object.keys((await probeW1(sim)).failedProbes?.w1 ?? {})).toEqual(failed);
  });
});

describe("a probe stays required", () => {
  function requiredOfW1(sim: Simulation, earlier = {}) {
    const probed = { node: declaredNode(sim, "w1"), config: "", peers: [], isReady: true };
    return answerOf(sim, (context) => findRequiredProbes(context, probed, earlier));
  }

  test("if it fails in two different ways, and then passes", async () => {
    const sim = await smallCluster();
    Object.assign(sim.cluster.probePods, { failedLookupPulls: 1, lostLookups: 2 });
    expect(await requiredOfW1(sim, { required: allButDns })).toContain("NamesResolve");
    expect(sim.cluster.probePods.created).toHaveLength(3);
  });

  test("if its pods are slow, and only the last attempt waits long enough", async () => {
    const sim = await smallCluster();
    sim.machine("w1").podStartSeconds = 100;
    const probed = { node: declaredNode(sim, "w1"), config: "", peers: [] };
    const results = await answerOf(sim, (context) =>
      tryProbes(context, probed, { required: allButDns }),
    );
    expect(results).toMatchObject([{ kind: "passed" }]);
    expect(sim.cluster.probePods.created).toHaveLength(3);
  });

  test("if no request for it is answered until its three attempts are over", async () => {
    const sim = await smallCluster();
    let requests = 0;
    sim.onEveryCall((call) => {
      if (call.startsWith("timeServerError") && ++requests <= 3) throw noAnswer;
    });
    const { probes } = await answerOf(sim, (context) =>
      findWorkingProbes(context, [declaredNode(sim, "w1")]),
    );
    expect(probes?.w1).toEqual([...new Set(probes?.w1)]);
    expect(probes?.w1).toContain("TimeServerAnswers");
  });
});

test("the egress probe is not tried again once the node has other required probes", async () => {
  const sim = await smallCluster();
  const required = allProbes.filter((type) => type !== "EgressWorks");
  const probed = { node: declaredNode(sim, "w1"), config: "", peers: [] };
  await answerOf(sim, (context) => tryProbes(context, probed, { required }));
  expect(sim.cluster.probePods.created).toEqual([]);
});
