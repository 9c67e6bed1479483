/**
 * Flux updates the CNI beside a rollout that reboots nodes. The oracle checks each reboot. A good
 * update may only delay the rollout, and the revert of a bad one has to release it.
 */

import * as fc from "fast-check";
import type { Setup, Simulation } from "../simulation.ts";
import { addFluxCni } from "../support/releases.ts";
import { storyCluster } from "../support/stories.ts";
import { upWithKill } from "./rollouts.ts";

/** A cluster, an update of its CNI, and the work beside that update. */
export interface CniRoll extends Setup {
  readonly chart: "harmless" | "crashing";
  /** When the update begins, in seconds after the start of the run. */
  readonly rollsAt: number;
  /** The index of the node whose agent is replaced first. */
  readonly firstNode: number;
  readonly agentStartSeconds: number;
  readonly work: "talos" | "needsReboot" | "reboot";
  /** Whether w1 is paused and switched off, and so holds the update. */
  readonly hasStoppedWorker: boolean;
  readonly kill: { readonly writes: number } | undefined;
}

const pick = fc.constantFrom;

/** The fast-check generator of such stories. */
export const cniRolls: fc.Arbitrary<CniRoll> = fc.record({
  controlPlane: pick(1, 3),
  workers: pick(2, 3),
  stack: fc.record({ maxUnavailableWorkers: pick(1, 2) }),
  seed: fc.noShrink(fc.nat(9999)),
  isGenerated: pick(true),
  chart: pick("harmless", "crashing"),
  rollsAt: fc.oneof(pick(-3600, -20, 0), fc.nat(400)),
  firstNode: fc.nat(5),
  agentStartSeconds: pick(5, 15, 60),
  work: pick("talos", "needsReboot", "reboot"),
  hasStoppedWorker: pick(false, false, false, true),
  kill: fc.oneof(pick(undefined), pick(undefined), fc.record({ writes: fc.nat(40) })),
});

/** Creates the cluster with which a story begins. */
export const prepareCniRoll = (story: CniRoll): Promise<Simulation> => storyCluster(story);

/**
 * Plays a story on the cluster from `prepareCniRoll`.
 *
 * @returns The outcome.
 * @throws {ViolationError} With the history that led to it.
 */
export async function playCniRoll(sim: Simulation, story: CniRoll): Promise<string> {
  const { chart, rollsAt, work } = story;
  const { agents, roll, nodesWithoutAgent } = addFluxCni(sim);
  agents.startSeconds = story.agentStartSeconds;
  if (story.hasStoppedWorker) {
    sim.stack.node("w1").paused = true;
    sim.inject("powerOff", "w1");
  }
  sim.wait(900);
  const first = sim.stack.nodes[story.firstNode % sim.stack.nodes.length];
  // A node that is down uses up `maxUnavailable`, so Kubernetes replaces no other pod.
  const isAnyDown = () => nodesWithoutAgent().length > 0;
  sim.later(Math.max(0, rollsAt), () => roll(chart, isAnyDown() ? undefined : first?.hostname));
  sim.wait(Math.max(0, -rollsAt));

  if (work === "talos") sim.stack.talosVersion = "v1.14.2";
  if (work === "needsReboot") sim.stack.patch(work);
  const again = () => (work === "reboot" ? sim.reboot() : sim.up());
  let run = await (work === "reboot" ? again() : upWithKill(sim, story.kill));
  if (run.outcome === "killed") run = await again();
  sim.wait(400);
  if (chart === "crashing") {
    roll("original");
    sim.wait(600);
    // An interrupted `phoebe reboot` leaves a node that only `pulumi up` verifies.
    run = await sim.up();
  }
  sim.assert(
    run.outcome === "succeeded",
    `everyday: work beside a ${chart} CNI stops: ${run.error}`,
  );
  sim.assert(sim.differences().length === 0, `success: ${sim.differences()}`);
  return `beside a CNI's update, ${chart}`;
}
