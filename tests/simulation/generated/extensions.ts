/**
 * Edits of extensions, modules and drivers. A good edit needs one run, and one reboot for each
 * node. A bad edit harms one node at most, however often it is run, and its undo works.
 */

import * as fc from "fast-check";
import { type Card, moduleDocument, serviceDocument } from "../model/extensions.ts";
import type { PatchName } from "../model/machine-config.ts";
import type { Simulation } from "../simulation.ts";
import {
  bare,
  declare,
  driverlessIn,
  type Equipment,
  equip,
  equipped,
  nut,
  nvidia,
  stuckIn,
  tailscale,
} from "../support/extensions.ts";
import { downgradesFrom } from "../support/stack.ts";
import { runningVersions } from "./recover.ts";
import { type Rollout, upWithKill } from "./rollouts.ts";

interface Edit {
  readonly from: Equipment;
  readonly to: Equipment;
  readonly card?: Card;
  /** Set if the edit is bad. With `driver`, the new driver does not take the card. */
  readonly breaks?: "extension" | "driver";
}

const drbd = equip(["drbd"], moduleDocument("drbd", "usermode_helper=disabled"));
const misnamed = equip(nut.extensions, serviceDocument("nut"));
const goodKey = tailscale("TS_HOSTNAME=shed");

const edits = {
  addService: { from: bare, to: nut },
  removeService: { from: nut, to: bare },
  addModule: { from: bare, to: drbd },
  replaceModule: { from: drbd, to: nut },
  addGpu: { from: bare, to: nvidia, card: "nvidia" },
  removeGpu: { from: nvidia, to: bare, card: "nvidia" },
  swapDriver: { from: equip(["xe"]), to: equip(["i915"]), card: "intel" },
  newKey: { from: goodKey, to: tailscale("TS_HOSTNAME=barn") },
  misnamedDocument: { from: bare, to: misnamed, breaks: "extension" },
  noCard: { from: bare, to: nvidia, breaks: "extension" },
  noModule: { from: bare, to: equip(["zfs"]), breaks: "extension" },
  badKey: { from: bare, to: tailscale("EXITS_AFTER=60"), breaks: "extension" },
  badDriver: { from: equip(["xe"]), to: equip(["i915"]), card: "intel", breaks: "driver" },
} satisfies Record<string, Edit>;

/** A cluster, and an edit of its extensions. */
export interface ExtensionStory
  extends Pick<Rollout, "controlPlane" | "workers" | "maxUnavailableWorkers" | "seed" | "kill"> {
  readonly extensionEdit: keyof typeof edits;
  readonly onlyWorkers: boolean;
  /** Part of the same commit. */
  readonly others: readonly ("talos" | "kubernetes" | PatchName)[];
  /** Whether the undo comes after Talos has given up on the boot. */
  readonly isUndoLate: boolean;
}

const pick = fc.constantFrom;

/** The fast-check generator of such stories. */
export const extensionStories: fc.Arbitrary<ExtensionStory> = fc.record(
  {
    controlPlane: pick(1, 3),
    workers: pick(1, 2, 3),
    maxUnavailableWorkers: pick(1, 2),
    seed: fc.noShrink(fc.nat(9999)),
    kill: fc.oneof(
      pick(undefined),
      fc.record({ seconds: fc.nat(300) }),
      fc.record({ writes: fc.nat(30) }),
    ),
    extensionEdit: pick(...(Object.keys(edits) as (keyof typeof edits)[])),
    onlyWorkers: fc.boolean(),
    others: fc.subarray(["talos", "kubernetes", "sysctl", "kubelet"] as const),
    isUndoLate: fc.boolean(),
  },
  { noNullPrototype: true },
);

const nodesOf = ({ onlyWorkers }: ExtensionStory) => (onlyWorkers ? /w/ : /./);

/** Creates the cluster with which a story begins. */
export function prepareExtensions(story: ExtensionStory): Promise<Simulation> {
  const { from, card }: Edit = edits[story.extensionEdit];
  const stack = { maxUnavailableWorkers: story.maxUnavailableWorkers };
  return equipped(from, { ...story, on: nodesOf(story), card, stack, isGenerated: true });
}

/**
 * Plays a story on the cluster from `prepareExtensions`, and returns the outcome.
 *
 * @throws {ViolationError} With the history that led to it.
 */
export async function playExtensions(sim: Simulation, story: ExtensionStory): Promise<string> {
  const { from, to, breaks }: Edit = edits[story.extensionEdit];
  const { machines } = sim.cluster;
  declare(sim, to, nodesOf(story));
  for (const other of story.others) {
    if (other === "talos") sim.stack.talosVersion = "v1.14.2";
    else if (other === "kubernetes") sim.stack.kubernetesVersion = "v1.35.2";
    else sim.stack.patch(other);
  }
  for (const machine of breaks === "driver" ? machines : [])
    machine.driverFails = ({ modules }) => modules.has("i915");

  const boots = machines.map((machine) => machine.boots);
  const first = await upWithKill(sim, story.kill);
  let run = first.outcome === "succeeded" ? first : await sim.up();
  if (breaks) {
    const harmed = [...stuckIn(sim), ...driverlessIn(sim)];
    sim.assert(run.outcome === "failed", "extensions: a bad edit succeeds");
    sim.assert(harmed.length <= 1, `extensions: a bad edit has reached ${harmed}`);
    if (story.isUndoLate) sim.wait(5000);
    declare(sim, from, nodesOf(story));
    run = await sim.up({ allow: downgradesFrom(runningVersions(sim)) });
  } else if (first === run) {
    const isOnce = machines.every((machine, index) => machine.boots <= (boots[index] ?? 0) + 1);
    sim.assert(isOnce, "extensions: a node has rebooted twice");
  }
  sim.assert(run.outcome === "succeeded", `everyday: an edit of extensions stops: ${run.error}`);
  sim.assert(sim.differences().length === 0, `success: ${sim.differences()}`);
  return breaks ? "everyday, undo of a bad extension" : "everyday, edit of extensions";
}
