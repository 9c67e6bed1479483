/**
 * phoebe is updated between two runs. The first run only brings the machines into their state. What
 * it has stored is then replaced with the frozen fixtures of an earlier version (tests/formats/).
 */

import { describe, expect, test } from "vitest";
import { whileNodesDiffer } from "../../../lib/config/overrides.ts";
import { readFixture } from "../../formats/formats.ts";
import halts from "../../formats/halts-of-0.3.0.json" with { type: "json" };
import recent from "../../formats/stored-by-0.8.0.json" with { type: "json" };
import latest from "../../formats/stored-by-0.9.0.json" with { type: "json" };
import type { Machine } from "../model/machine.ts";
import type { Json } from "../model/machine-config.ts";
import type { App } from "../model/pod.ts";
import { charts } from "../model/releases.ts";
import type { Simulation } from "../simulation.ts";
import { halts as causes, haltBy } from "../support/halts.ts";
import {
  converge,
  disruptionsOf,
  expectStopped,
  rewriteMachineStatus,
  rewriteNode,
  smallCluster,
} from "../support/helpers.ts";
import { addReleases, declareChart } from "../support/releases.ts";
import { otherSchematic } from "../support/stack.ts";

const baselines = readFixture("baseline", 1).samples;
const records = readFixture("record", 1).samples;
const lease = readFixture("lease", 1).samples.killed;

function storeBaseline({ cluster }: Simulation, baseline: Json): void {
  cluster.baseline.data["baseline.json"] = JSON.stringify(baseline);
}

function storeRecord(sim: Simulation, hostname: string, record: Json): void {
  sim.cluster.records.set(sim.nodeObject(hostname).metadata.uid, record);
}

function storeLease({ cluster }: Simulation, { format, holders, ...annotations }: Json): void {
  const { metadata, spec } = cluster.lease?.object ?? {};
  metadata.annotations = { "phoebe.dev/format": format, ...annotations };
  spec.holderIdentity = holders;
}

function storeSettings({ user }: Simulation, settings: object): void {
  for (const [name, step] of user.state) user.state.set(name, { ...step, settings });
}

/** Stores all that one run has left behind. The records are given by hostname. */
function storeAll(sim: Simulation, stored: Json): void {
  storeBaseline(sim, stored.baseline);
  for (const [hostname, record] of Object.entries(stored.records ?? {}))
    storeRecord(sim, hostname, record);
  if (stored.lease) storeLease(sim, stored.lease);
  if (stored.settings) storeSettings(sim, stored.settings);
}

/** An edit of three workers has broken a DaemonSet on the first. */
async function haltedRollout(): Promise<Simulation> {
  const sim = await smallCluster({ workers: 3 });
  sim.stack.patch("breakPods", "w1", "w2", "w3");
  await sim.up();
  storeBaseline(sim, baselines.halted);
  for (const hostname of ["c1", "w1", "w2", "w3"]) storeRecord(sim, hostname, records.settled);
  storeSettings(sim, readFixture("settings", 1).samples.plain);
  return sim;
}

/** What each version has stored for {@link killedRollout}. */
const kills = {
  "0.1.0": {
    baseline: baselines.killed,
    records: { c1: records.upgraded, w1: records.killed, w2: records.settled },
    lease,
    settings: readFixture("settings", 1).samples.plain,
  },
  "0.8.0": recent.killed,
};

/** A Talos upgrade has finished on c1, and was killed while it changed w1. */
async function killedRollout(
  stored: Json = kills["0.1.0"],
  arrange?: (sim: Simulation) => void,
): Promise<Simulation> {
  const sim = await smallCluster({ workers: 2 });
  arrange?.(sim);
  sim.stack.talosVersion = "v1.14.2";
  sim.after("upgrade w1", () => sim.kill());
  expect((await sim.up()).outcome).toBe("killed");
  storeAll(sim, stored);
  sim.wait(120);
  return sim;
}

describe("a rollout that version 0.1 has halted", () => {
  test("stays halted, and knows which node it has changed", async () => {
    const run = await (await haltedRollout()).up();
    expectStopped(run, ["halted"]);
    expect(run.stops[0]?.changed).toEqual([{ hostname: "w1", kind: "config" }]);
  });

  test("ends with a fix", async () => {
    const sim = await haltedRollout();
    const agent = sim.cluster.workloads.daemonSets[1] as App;
    agent.failsOn = ({ harm, active }) => !!harm && !active?.text.includes("vm.swappiness");
    sim.stack.patch("sysctl");
    expect((await converge(sim)).changes[0]).toBe("applyConfig w1 no-reboot");
  });

  test("can be reverted", async () => {
    const sim = await haltedRollout();
    sim.stack.revert("breakPods");
    await converge(sim);
    expect(sim.cluster.baseline).toBeUndefined();
  });
});

const isPatched = ({ active }: Machine) => active?.text.includes("max-pods") === true;

/** Edits that halt a rollout, unless the nodes have the patch `kubelet`. Each returns its revert. */
const badEdits = {
  node(sim: Simulation) {
    sim.cluster.workloads.add("DaemonSet", "driver", {
      on: ["w1", "w2"],
      failsOn: (each) => each.image.schematicId === otherSchematic && !isPatched(each),
    });
    sim.wait(30);
    const { schematicId } = sim.stack;
    sim.stack.schematicId = otherSchematic;
    return () => Object.assign(sim.stack, { schematicId });
  },
  releaseWithoutNetwork(sim: Simulation) {
    const { versionOn } = addReleases(sim);
    const { probePods, machines } = sim.cluster;
    probePods.isCutOff = (each) =>
      versionOn(each) === charts.harmless && !machines.every(isPatched);
    declareChart(sim, "cilium", "harmless");
    return () => declareChart(sim, "cilium", "original");
  },
  releaseNotReady(sim: Simulation) {
    const { agents, versionOn } = addReleases(sim);
    agents.failsOn = (each) => versionOn(each) === charts.harmless && !isPatched(each);
    declareChart(sim, "cilium", "harmless");
    return () => declareChart(sim, "cilium", "original");
  },
};

const storedHalts = (Object.keys(badEdits) as (keyof typeof badEdits)[]).flatMap((name) => [
  { version: "0.3.0", name, stored: { baseline: halts[name] } },
  { version: "0.8.0", name, stored: recent[name] },
]);

describe.each(storedHalts)("a halt that version $version has stored: $name", ({ name, stored }) => {
  async function halted() {
    const sim = await smallCluster({ workers: 2 });
    const revert = badEdits[name](sim);
    await sim.up();
    storeAll(sim, stored);
    return { sim, revert };
  }

  test("still holds", async () => {
    const { sim } = await halted();
    sim.stack.node("w2").talosVersion = "v1.14.2";
    expect((await sim.preview()).shown.halt).toEqual({ heldBack: ["w2"] });
    expectStopped(await sim.up(), ["halted"]);
  });

  test("ends with a fix", async () => {
    const { sim } = await halted();
    sim.stack.patch("kubelet");
    // That fix only works once all nodes have it.
    await converge(sim, { allow: name === "releaseWithoutNetwork" ? [whileNodesDiffer] : [] });
    expect(sim.cluster.baseline).toBeUndefined();
  });

  test("ends with a revert", async () => {
    const { sim, revert } = await halted();
    revert();
    await converge(sim);
    expect(sim.cluster.baseline).toBeUndefined();
  });
});

describe.each(Object.entries(causes))("a halt that version 0.9.0 has stored: %s", (name, cause) => {
  async function halted() {
    const { sim, undo } = await haltBy(cause);
    storeAll(sim, (latest as Json)[name]);
    return { sim, undo };
  }

  test("still holds", async () => {
    const { sim } = await halted();
    expect((await sim.preview()).shown.halt).toBeDefined();
    expect(await sim.up()).toMatchObject({ outcome: "failed", changes: [] });
  });

  if ("hide" in cause)
    test("holds while its fault cannot be seen", async () => {
      const { sim } = await halted();
      cause.hide(sim);
      sim.wait(600);
      expectStopped(await sim.up(), ["halted"]);
    });

  test("ends with a revert", async () => {
    const { sim, undo } = await halted();
    undo();
    await converge(sim, { allow: ["downgrade/v1.14.2", "downgrade/v1.35.2"] });
    expect(sim.cluster.baseline).toBeUndefined();
  });
});

describe.each(Object.entries(kills))("a rollout that was killed under version %s", (_, stored) => {
  test("can be reverted", async () => {
    const sim = await killedRollout(stored);
    sim.stack.talosVersion = "v1.14.1";
    const run = await converge(sim, { allow: ["downgrade/v1.14.2"] });
    expect(disruptionsOf(run).join()).toMatch(/upgrade c1/);
    expect(disruptionsOf(run).join()).not.toContain("w2");
    expect(sim.cluster.baseline).toBeUndefined();
  });

  test("goes on with the nodes that remain", async () => {
    const run = await converge(await killedRollout(stored));
    expect(disruptionsOf(run).filter((change) => /^upgrade (c1|w2)/.test(change))).toEqual([
      expect.stringMatching(/^upgrade w2/),
    ]);
  });

  test("compares the interrupted node with its health from before the upgrade", async () => {
    const sim = await killedRollout(stored, (each) => each.inject("losesDiskOnReboot", "w1"));
    const run = await sim.up();
    expect(run.stops.flatMap(({ facts = [] }) => facts).join()).toContain("/dev/sdb");
    expect(run.changes.join()).not.toContain("w2");
  });
});

describe.each([
  {
    what: "baseline",
    store: (sim: Simulation, fields: Json) =>
      storeBaseline(sim, { ...baselines.killed, ...fields }),
    damage: { workloads: { a: { revision: "b", working: [], lacking: 0 } } },
    command:
      `patch configmap phoebe-baseline -p '{"metadata":{"finalizers":null}}'\n` +
      "  kubectl -n kube-system delete configmap phoebe-baseline",
    runCommand: ({ cluster }: Simulation) => Object.assign(cluster, { baseline: undefined }),
  },
  {
    what: "record of a node",
    store: (sim: Simulation, fields: Json) =>
      storeRecord(sim, "w1", { ...records.killed, ...fields }),
    damage: { unverified: '{"kind":"upgrade","healthBefore":{}}' },
    command: "kubectl -n kube-system delete configmap phoebe-node-w1-1",
    runCommand: ({ cluster }: Simulation) => cluster.records.delete("w1-1"),
  },
  {
    what: "lease",
    store: (sim: Simulation, fields: Json) => storeLease(sim, { ...lease, ...fields }),
    damage: { holders: "somebody" },
    command: "kubectl -n kube-system delete lease phoebe",
    runCommand: ({ cluster }: Simulation) => Object.assign(cluster, { lease: undefined }),
  },
])("the $what", ({ store, damage, command, runCommand }) => {
  test("stops every command before any change if it is newer", async () => {
    const sim = await killedRollout();
    store(sim, { format: "99" });
    expectStopped(await sim.up(), "a newer version of phoebe");
    expectStopped(await sim.reboot("w2"), "a newer version of phoebe");
    sim.stack.nodes = sim.stack.nodes.filter(({ hostname }) => hostname !== "w2");
    expectStopped(await sim.removeNode("w2", "reset"), "a newer version of phoebe");
  });

  test.each([damage, { format: undefined }])(
    "stops the run if it is damaged, until the printed command has run: %j",
    async (fields) => {
      const sim = await killedRollout();
      store(sim, fields);
      expectStopped(await sim.up(), command);
      runCommand(sim);
      await converge(sim);
    },
  );
});

test("all damaged records are reported at once", async () => {
  const sim = await smallCluster({ workers: 2 });
  for (const hostname of ["w1", "w2"]) storeRecord(sim, hostname, {});
  expectStopped(await sim.up(), /phoebe-node-w1.*phoebe-node-w2/s);
});

test("a lease that a newer version has released stops nothing", async () => {
  const sim = await haltedRollout();
  storeLease(sim, { format: "99", holders: "" });
  sim.stack.revert("breakPods");
  await converge(sim);
});

test("a step without planned work gets defaults for settings that were not stored", async () => {
  const sim = await smallCluster();
  storeSettings(sim, { format: 1 });
  // A new app runs the `ready` step, which then waits for the nodes until its timeout.
  const declare = sim.stack.declare.bind(sim.stack);
  sim.stack.declare = () => ({ ...declare(), apps: ["release web/web"] });
  // The plan's read finds w1 Ready, and all later reads do not.
  let reads = 0;
  const conditions = [{ type: "Ready", status: "False" }];
  rewriteNode("w1", (node) =>
    reads++ === 0 ? node : { ...node, status: { ...node.status, conditions } },
  );
  rewriteMachineStatus(sim.machine("w1"), { stage: "booting" });
  const run = await sim.up();
  expect(run.steps).toEqual(["ready"]);
  expect(run.stops[0]?.waited?.seconds).toBeGreaterThanOrEqual(600);
});
