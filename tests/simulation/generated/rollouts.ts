/**
 * Generated rollouts on clusters without injected faults, where the outcome is known. A harmless
 * one completes, whatever else goes on in the cluster. A harmful one halts, stays halted, and ends
 * after a revert or with the settings that its errors print.
 */

import * as fc from "fast-check";
import { harmfulSchematic, type PatchName } from "../model/machine-config.ts";
import type { StorageKind } from "../model/storage.ts";
import { type WorkloadEvent, workloadEvents } from "../model/workloads.ts";
import { Simulation } from "../simulation.ts";
import { otherSchematic } from "../stack.ts";
import type { RunResult } from "../user.ts";
import type { Tally } from "./play.ts";
import { upFollowingAdvice } from "./recover.ts";
import { goodPatches, harmfulPatches } from "./scenario.ts";

type HarmlessEdit = PatchName | "talos" | "kubernetes" | "schematic" | "addWorker" | "removals";

/** A cluster, what goes on in it, and a rollout. */
export interface Rollout {
  readonly controlPlane: number;
  readonly workers: number;
  readonly storage: StorageKind;
  readonly maxUnavailableWorkers: number;
  readonly seed: number;
  /** Faults that are older than the rollout. */
  readonly earlier: readonly ("crashLoop" | "idleExtension" | "brokenApp")[];
  /** A worker that is paused, and that loses power after `seconds` if there is no storage. */
  readonly paused: { readonly seconds: number } | undefined;
  readonly events: readonly { readonly event: WorkloadEvent; readonly seconds: number }[];
  readonly edits: readonly HarmlessEdit[];
  readonly harm: PatchName | "schematic" | undefined;
  /** When the first run is killed, in seconds. */
  readonly killedAfter: number | undefined;
  readonly wayOut: "revert" | "accept";
}

const pick = fc.constantFrom;
const seconds = fc.nat(400);

/** The fast-check generator of rollouts. */
export const rollouts: fc.Arbitrary<Rollout> = fc.record(
  {
    controlPlane: pick(1, 3),
    workers: fc.nat(4),
    storage: pick("none", "none", "longhorn", "ceph"),
    maxUnavailableWorkers: pick(1, 2),
    seed: fc.noShrink(fc.nat(9999)),
    earlier: fc.subarray(["crashLoop", "idleExtension", "brokenApp"] as const),
    paused: fc.option(fc.record({ seconds }), { nil: undefined, freq: 2 }),
    events: fc.array(fc.record({ event: pick(...workloadEvents), seconds }), { maxLength: 3 }),
    edits: fc.array(
      pick<HarmlessEdit>(
        ...goodPatches,
        "talos",
        "kubernetes",
        "schematic",
        "addWorker",
        "removals",
      ),
      { maxLength: 3 },
    ),
    harm: fc.option(pick("schematic", ...harmfulPatches), { nil: undefined, freq: 2 }),
    killedAfter: fc.option(seconds, { nil: undefined, freq: 2 }),
    wayOut: pick("revert", "accept"),
  },
  { noNullPrototype: true },
);

/** @throws {ViolationError} With the history that led to it. */
export async function playRollout(rollout: Rollout, tally: Tally): Promise<void> {
  const sim = await prepare(rollout);
  const { stack } = sim;
  for (const edit of rollout.edits) applyHarmless(sim, edit);
  const { schematicId } = stack;
  if (rollout.harm === "schematic") stack.schematicId = harmfulSchematic;
  else if (rollout.harm) stack.patch(rollout.harm);

  const run = await upAfterKill(sim, rollout.killedAfter);
  if (run.outcome === "succeeded")
    return finish(sim, run, `rollout: ${rollout.harm ? "unharmed" : "harmless"}`, tally);
  sim.assert(rollout.harm !== undefined, `false halt: ${run.error}`);

  // The oracle reports it if this carries the damage further.
  const again = await sim.up();
  // Accepting a dead kubelet on every node would leave no cluster.
  const isFatal = sim.cluster.machines.some(({ harm }) => harm?.breaks === "kubelet");
  if (rollout.wayOut === "revert" || isFatal || !again.error.includes("PHOEBE_")) {
    stack.schematicId = schematicId;
    if (rollout.harm && rollout.harm !== "schematic") stack.revert(rollout.harm);
    return finish(sim, await upFollowingAdvice(sim, /^storage:/), "rollout: reverted", tally);
  }
  finish(sim, await upFollowingAdvice(sim, /./), "rollout: accepted", tally);
}

async function prepare(rollout: Rollout): Promise<Simulation> {
  const { maxUnavailableWorkers, earlier, paused, storage } = rollout;
  const patches: PatchName[] = rollout.edits.includes("removals") ? ["volume", "sysctl"] : [];
  const sim = await Simulation.running({ ...rollout, patches, stack: { maxUnavailableWorkers } });
  const { workloads, machines } = sim.cluster;
  if (earlier.includes("crashLoop")) workloads.addCrashLoop();
  if (earlier.includes("brokenApp")) workloads.happen("brokenApp");
  for (const machine of machines) machine.hasIdleExtension = earlier.includes("idleExtension");

  if (paused && rollout.workers > 0) {
    sim.stack.node("w1").paused = true;
    if (storage === "none") sim.later(paused.seconds, () => sim.inject("powerOff", "w1"));
  }
  for (const { event, seconds } of rollout.events)
    sim.later(seconds, () => workloads.happen(event));
  return sim;
}

function applyHarmless(sim: Simulation, edit: HarmlessEdit): void {
  const { stack } = sim;
  switch (edit) {
    case "talos":
      stack.talosVersion = "v1.14.2";
      break;
    case "kubernetes":
      stack.kubernetesVersion = "v1.35.2";
      break;
    case "schematic":
      stack.schematicId = otherSchematic;
      break;
    case "addWorker":
      sim.addNode(`w${stack.nodes.filter(({ role }) => role === "worker").length + 1}`);
      break;
    case "removals":
      stack.revert("volume");
      stack.revert("sysctl");
      break;
    default:
      stack.patch(edit);
  }
}

async function upAfterKill(sim: Simulation, killedAfter: number | undefined): Promise<RunResult> {
  let isFirst = true;
  if (killedAfter !== undefined) sim.later(killedAfter, () => isFirst && sim.kill());
  const run = await sim.up();
  isFirst = false;
  return run.outcome === "killed" ? sim.up() : run;
}

function finish(sim: Simulation, { outcome, error }: RunResult, what: string, tally: Tally): void {
  sim.assert(outcome === "succeeded", `no way out: ${error}`);
  sim.assert(sim.differences().length === 0, `success: ${sim.differences()}`);
  sim.assert(!sim.cluster.baseline, "clean: the baseline remains");
  tally(what);
}
