/**
 * Rollouts during which test pods cannot run, or fail anyway. The oracle checks that a fault which
 * only a new pod shows neither spreads nor ends in success. A harmless edit may need a lasting
 * override, but not for a passing outage, or for one node that is full or dead.
 */

import * as fc from "fast-check";
import { type Setup, Simulation } from "../simulation.ts";
import { addReleases, declareChart, undoCharts } from "../support/releases.ts";
import { defaultTimeouts } from "../support/stack.ts";
import { codesOf, lastingNamesOf } from "../support/stops.ts";
import { type Rollout, upWithKill } from "./rollouts.ts";

/** Each way to make the tests impossible, for as long as `holds` says so. */
const obstacles = {
  "all nodes are full": ({ cluster }: Simulation) => {
    for (const machine of cluster.machines) cluster.workloads.fill(machine);
  },
  "one node is full": ({ cluster: { machines, workloads } }: Simulation, _: Holds, seed: number) =>
    workloads.fill(machines[seed % machines.length] as (typeof machines)[number]),
  "one worker is dead": (sim: Simulation) => {
    sim.inject("powerOff", "w2");
    sim.stack.node("w2").paused = true;
    sim.wait(600);
  },
  "the mirror lacks BusyBox": ({ cluster }: Simulation) => {
    cluster.probePods.hasBusyBox = () => false;
  },
  "a policy refuses the pods": ({ cluster }: Simulation) => {
    cluster.probePods.areRefused = true;
  },
  "a policy isolates the pods": ({ cluster }: Simulation) => {
    cluster.probePods.areIsolated = true;
  },
  "the registry is down": ({ cluster }: Simulation, holds: Holds) => {
    cluster.probePods.isRegistryUp = () => !holds();
  },
  "pods cannot be created": ({ cluster }: Simulation, holds: Holds) => {
    cluster.probePods.isAnswered = () => !holds();
  },
  "DNS is down": ({ cluster: { probePods } }: Simulation, holds: Holds) => {
    const { hasDns } = probePods;
    probePods.hasDns = () => hasDns() && !holds();
  },
  "the API is unreachable": (sim: Simulation, _: Holds, __: number, seconds: number) =>
    sim.injectFor(seconds, "apiUnreachable"),
};
type Holds = () => boolean;
type Obstacle = keyof typeof obstacles;

const lasting: readonly Obstacle[] = [
  "all nodes are full",
  "the mirror lacks BusyBox",
  "a policy refuses the pods",
  "a policy isolates the pods",
];

const harmfulEdits = [
  "wrongClusterDns",
  "closedTunnelPort",
  "missingRuntime",
  "cilium",
  "dns",
] as const;
const harmlessEdits = [
  "network",
  "needsReboot",
  "talos",
  "kubernetes",
  "release",
  "addWorker",
] as const;

/** A cluster, what keeps its tests from running, and an edit. */
export interface UntestableStory extends Setup {
  readonly seed: number;
  readonly obstacle: Obstacle;
  /** How long an outage lasts. */
  readonly seconds: number;
  readonly edit: (typeof harmfulEdits | typeof harmlessEdits)[number];
  readonly kill: Rollout["kill"];
}

const pick = fc.constantFrom;

/** The fast-check generator of such rollouts. */
export const untestableStories: fc.Arbitrary<UntestableStory> = fc.record({
  controlPlane: pick(1, 3),
  workers: pick(2, 3),
  stack: fc.record({ maxUnavailableWorkers: pick(1, 1, 2) }),
  seed: fc.noShrink(fc.nat(9999)),
  isGenerated: pick(true),
  obstacle: pick(...(Object.keys(obstacles) as Obstacle[])),
  seconds: pick(30, 60, 600),
  edit: fc.oneof(pick(...harmfulEdits), pick(...harmlessEdits)),
  kill: fc.oneof(pick(undefined), pick(undefined), fc.record({ seconds: fc.nat(300) })),
});

/** Creates the cluster, with its obstacle. */
export async function prepareUntestable(story: UntestableStory): Promise<Simulation> {
  const sim = await Simulation.running({ ...story, stack: { ...defaultTimeouts, ...story.stack } });
  addReleases(sim);
  const { scheduler } = sim.cluster;
  const end = scheduler.now + story.seconds;
  obstacles[story.obstacle](sim, () => scheduler.now < end, story.seed, story.seconds);
  return sim;
}

function applyEdit(sim: Simulation, edit: UntestableStory["edit"]): unknown {
  switch (edit) {
    case "cilium":
    case "dns":
      return declareChart(sim, edit, "silent");
    case "release":
      return declareChart(sim, "cilium", "harmless");
    case "talos":
      return Object.assign(sim.stack, { talosVersion: "v1.14.2" });
    case "kubernetes":
      return Object.assign(sim.stack, { kubernetesVersion: "v1.35.2" });
    case "addWorker":
      return sim.addNode("w4");
    default:
      return sim.stack.patch(edit);
  }
}

/**
 * Plays such a rollout on the cluster from `prepareUntestable`.
 *
 * @returns The outcome.
 * @throws {ViolationError} With the history that led to it.
 */
export async function playUntestable(sim: Simulation, story: UntestableStory): Promise<string> {
  const { obstacle, seconds, edit } = story;
  applyEdit(sim, edit);
  const first = await upWithKill(sim, story.kill);
  let run = first.outcome === "killed" ? await sim.up() : first;
  let outcome = "untestable, unattended";

  const harm = harmfulEdits.find((each) => each === edit);
  if (harm) {
    // The oracle judges these runs: one during a long outage, and one after it.
    sim.wait(seconds);
    await sim.up();
    undoCharts(sim);
    if (harm !== "cilium" && harm !== "dns") sim.stack.revert(harm);
    [run, outcome] = [await sim.up(), "untestable, undone"];
  } else if (run.outcome !== "succeeded" && lasting.includes(obstacle)) {
    const isDecision = codesOf(run).every((code) => code.startsWith("untest"));
    sim.assert(isDecision, `everyday: a harmless edit is blamed: ${run.error}`);
    sim.stack.allow = lastingNamesOf(run);
    [run, outcome] = [await sim.up(), "untestable, after one decision"];
  } else if (run.outcome !== "succeeded" && seconds > 60 && !obstacle.startsWith("one ")) {
    sim.wait(seconds);
    [run, outcome] = [await sim.up(), "untestable, after the outage"];
  }
  sim.assert(run.outcome === "succeeded", `everyday: ${outcome}, but it stops: ${run.error}`);
  sim.assert(sim.differences().length === 0, `success: ${sim.differences()}`);
  sim.assert(!sim.cluster.baseline, "clean: the baseline remains");
  return outcome;
}
