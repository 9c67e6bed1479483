/**
 * What happens after a halt: a node fills up, is paused, is replaced or recovers, a pod moves, or an
 * unrelated edit is made. None of that cures the fault, so the bad edit must neither spread nor end
 * in success. At the end, its undo has to work in one run, even if an unrelated edit joins it.
 */

import * as fc from "fast-check";
import type { Machine } from "../model/machine.ts";
import type { App } from "../model/pod.ts";
import type { Setup, Simulation } from "../simulation.ts";
import { oneRunNamesOf } from "../support/stops.ts";
import { has, having, movePods, storyCluster } from "../support/stories.ts";
import { bySerial, encrypted, key, on, userVolume } from "../support/volumes.ts";

const workers = ["w1", "w2", "w3"];

/** What the bad edit, which is the patch `network`, does. The patch `kubelet` on its node cures it. */
const harms = {
  "a pod crashes": (sim: Simulation) =>
    sim.cluster.workloads.add("Deployment", "shop", { on: ["w1"], failsOn: isHarmful }),
  "a DaemonSet crashes": (sim: Simulation) =>
    void sim.cluster.workloads.add("DaemonSet", "driver", { failsOn: isHarmful }),
  "w2 loses its way out": (sim: Simulation) => {
    sim.cluster.probePods.hasEgress = ({ hostname }) =>
      hostname !== "w2" || !isHarmful(sim.machine("w1"));
  },
  "w2 loses the API's Service": (sim: Simulation) => {
    sim.cluster.probePods.hasApiService = ({ hostname }) =>
      hostname !== "w2" || !isHarmful(sim.machine("w1"));
  },
} satisfies Record<string, (sim: Simulation) => unknown>;

const isHarmful = (machine: Machine) => has(machine, "network") && !has(machine, "kubelet");

const eventTypes = [
  "fills up",
  "is paused",
  "is replaced",
  "recovers",
  "loses its pod",
  "is edited",
] as const;

/** A halt, what happens before each further run, and how the user gets out. */
export interface Sequence extends Setup {
  readonly harm: keyof typeof harms;
  readonly afterHalt: readonly {
    readonly type: (typeof eventTypes)[number];
    readonly hostname: string;
  }[];
  readonly wayOut: "undo" | "fix";
  /** Whether an unrelated edit of all nodes joins the undo or the fix. */
  readonly hasOtherEdit: boolean;
  /** Whether w1 gets a volume by hand before that, whose passphrase no file has. */
  readonly hasManualVolume: boolean;
}

const pick = fc.constantFrom;

/** The fast-check generator of such sequences. */
export const sequences: fc.Arbitrary<Sequence> = fc.record({
  controlPlane: pick(1, 1, 3),
  seed: fc.noShrink(fc.nat(9999)),
  isGenerated: pick(true),
  harm: pick(...(Object.keys(harms) as Sequence["harm"][])),
  afterHalt: fc.array(
    fc.record({ type: pick(...eventTypes), hostname: pick("w1", "w1", "w2", "w2", "w3") }),
    {
      minLength: 1,
      maxLength: 3,
    },
  ),
  wayOut: pick("undo", "undo", "fix"),
  hasOtherEdit: fc.boolean(),
  hasManualVolume: fc.boolean(),
});

/** Creates the cluster, before the edit. Its short timeout saves the polls of each halted run. */
export const prepareSequence = (story: Sequence): Promise<Simulation> =>
  storyCluster({ ...story, stack: { nodeTimeoutSeconds: 180 } });

function happen(
  sim: Simulation,
  { type, hostname }: Sequence["afterHalt"][number],
  app: App | undefined,
): void {
  const [node, machine] = [sim.stack.node(hostname), sim.machine(hostname)];
  sim.cluster.trace(`* ${hostname} ${type}`);
  if (type === "fills up") sim.cluster.workloads.fill(machine);
  if (type === "is paused") node.paused = true;
  if (type === "loses its pod" && app && machine.active) movePods(sim, app, hostname);
  if (type === "is edited") sim.stack.patch("label", hostname);
  if (type === "recovers" || type === "is replaced") recover(sim, hostname);
  if (type !== "is replaced") return;
  sim.wipe(hostname);
  node.generation++;
  sim.wait(120);
}

function recover(sim: Simulation, hostname: string): void {
  sim.stack.node(hostname).paused = false;
  sim.machine(hostname).otherPods = 0;
}

/**
 * Plays a sequence on the cluster from `prepareSequence`.
 *
 * @returns The outcome.
 * @throws {ViolationError} With the history that led to it.
 */
export async function playSequence(sim: Simulation, story: Sequence): Promise<string> {
  const { stack } = sim;
  const app = harms[story.harm](sim) ?? undefined;
  sim.wait(60);
  stack.patch("network", "w1");
  sim.assert((await sim.up()).outcome === "failed", "sequence: the bad edit halts nothing");

  stack.patch("network", "w2", "w3");
  for (const event of story.afterHalt) {
    happen(sim, event, app);
    const { outcome } = await sim.up();
    sim.assert(outcome !== "succeeded", `sequence: a run succeeds after a node ${event.type}`);
    const spread = having(sim, "network").filter((each) => each !== "w1");
    sim.assert(spread.length === 0, `sequence: the edit spreads after a node ${event.type}`);
  }
  return getOut(sim, story);
}

async function getOut(sim: Simulation, story: Sequence): Promise<string> {
  const { stack } = sim;
  for (const hostname of workers) stack.node(hostname).paused = false;
  if (story.hasOtherEdit) stack.patch("sysctl");
  if (story.wayOut === "undo") stack.revert("network");
  else stack.patch("kubelet", ...workers);
  // A new edit cannot be tested on two full nodes in a row, and a fix on none.
  if (
    story.hasOtherEdit ||
    story.wayOut === "fix" ||
    story.afterHalt.some(({ type }) => type !== "fills up")
  )
    for (const hostname of workers) recover(sim, hostname);

  if (story.hasManualVolume && sim.machine("w1").active) await keepManualVolume(sim);
  const first = story.wayOut === "fix" ? await runFix(sim) : await sim.up();
  // Nothing shows that a fix works for a pod that has left its node, or for a replaced node.
  const isUnseen = /has no pod there now|on a node that does not answer/.test(first.error);
  const needsOverride = story.wayOut === "fix" && isUnseen;
  const { outcome, error } = needsOverride ? await sim.up({ allow: oneRunNamesOf(first) }) : first;
  sim.assert(
    outcome === "succeeded",
    `everyday: the ${story.wayOut} after a sequence stops: ${error}`,
  );
  sim.assert(sim.differences().length === 0, `success: ${sim.differences()}`);
  sim.assert(!sim.cluster.baseline, "clean: the baseline remains");
  return `after a sequence, ${story.wayOut === "undo" ? "undone" : "fixed"}`;
}

/** Adds a volume by hand. The oracle checks that a run keeps it, and the user then declares it. */
async function keepManualVolume(sim: Simulation): Promise<void> {
  const keys = encrypted([key.passphrase(0, "only on the node")]);
  const volume = userVolume("manual", on(bySerial("disk-sdc")), keys);
  sim.machine("w1").disks.add("sdc");
  sim.drift("w1", volume);
  sim.wait(30);
  await sim.up();
  sim.stack.patch(volume, "w1");
}

/**
 * Runs the fix, which restarts the kubelet, and so waits for a replaced node. That node's
 * installation waits for the fix, so the user pauses the node for one run, as phoebe advises.
 */
async function runFix(sim: Simulation) {
  const run = await sim.up();
  const replaced = workers.filter((each) =>
    run.error.includes(`${each} (${sim.stack.node(each).address}) is in maintenance mode`),
  );
  if (replaced.length === 0) return run;
  const spread = having(sim, "network").filter((each) => each !== "w1");
  sim.assert(spread.length === 0, "sequence: the edit spreads before its fix has worked");
  for (const hostname of replaced) sim.stack.node(hostname).paused = true;
  await sim.up();
  for (const hostname of replaced) recover(sim, hostname);
  return sim.up();
}
