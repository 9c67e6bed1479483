/**
 * The generated commands that erase disks: the volumes that are at stake, the failures that lead to
 * the command, and the user's consent.
 */

import type { StopCode } from "../../../lib/rollout/stop/catalog.ts";
import { UserError } from "../../../lib/util/errors.ts";
import { dataPartitionOf } from "../model/disks.ts";
import type { Machine } from "../model/machine.ts";
import type { Simulation } from "../simulation.ts";
import { actionsOf, codesOf } from "../support/stops.ts";
import type { RunResult } from "../support/user.ts";
import type { Command } from "./advice.ts";
import { hasLostQuorum, removalOf } from "./advice.ts";
import { nodeAt } from "./events.ts";
import type { Volume, Wipe } from "./scenario.ts";

/**
 * Adds the volumes, breaks what the command repairs, and decides which data the user names.
 *
 * @returns The command, or undefined if it is `pulumi up`.
 */
export async function prepareWipe(sim: Simulation, wipe: Wipe): Promise<Command | undefined> {
  const node = nodeAt(sim, wipe.node);
  const { hostname } = node;
  const loseDisk = (machine: Machine) => {
    sim.wipe(machine.hostname);
    if (wipe.renamesDisks) machine.disks.rename("sdb", "sda");
  };
  const keepsEtcdMember = sim.stack.nodes.some(
    (other) => other !== node && sim.cluster.memberOf(sim.machine(other.hostname)),
  );
  for (const volume of wipe.volumes) addVolume(sim, volume, wipe.node);

  switch (wipe.type) {
    case "reset":
      declareAll(sim);
      return () => sim.reset();
    case "remove":
      if (!keepsEtcdMember) return undefined;
      return withConsent(sim, wipe, () => sim.removeNode(hostname, "reset"));
    case "removeLost":
      if (!keepsEtcdMember) return undefined;
      sim.inject("powerOff", hostname);
      sim.wipe(hostname);
      sim.wait(60);
      return () => sim.removeNode(hostname, "lost");
    case "reinstall":
      loseDisk(sim.machine(hostname));
      sim.wait(60);
      node.generation++;
      node.eraseData = wipe.consent === "all" ? [dataPartitionOf(sim.machine(hostname))] : [];
      return undefined;
    case "replace":
      return sim.cluster.exists ? withConsent(sim, wipe, () => replaceCluster(sim)) : undefined;
    case "restore": {
      // A cluster that never existed has no snapshot.
      const { members, exists } = sim.cluster;
      if (!exists) return undefined;
      for (const { machine } of members.slice(0, Math.ceil(members.length / 2))) loseDisk(machine);
      sim.wait(120);
      return withConsent(sim, wipe, () => sim.restore());
    }
  }
}

/** Runs `restore --replace`, which may only succeed by starting etcd from the snapshot. */
async function replaceCluster(sim: Simulation): Promise<RunResult> {
  const before = sim.cluster.members.map(({ id }) => id);
  const result = await sim.restore({ replace: true });
  const isReplaced = sim.cluster.members.every(({ id }) => !before.includes(id));
  sim.assert(result.outcome !== "succeeded" || isReplaced, "success: the old etcd still runs");
  return result;
}

/** Tries a command without confirming it, and copies options from its error, as a user would. */
async function withConsent(sim: Simulation, { consent }: Pick<Wipe, "consent">, command: Command) {
  const { user } = sim;
  const { askConsent } = user;
  user.eraseData = [];
  if (consent === "none") return command;

  user.askConsent = () => Promise.reject(new UserError("declined"));
  const { error } = await command();
  user.askConsent = askConsent;
  const names = [...error.matchAll(/--erase-data (\S+)/g)].map(([, name]) => name as string);
  user.eraseData = consent === "all" ? names : names.slice(1);
  return command;
}

/**
 * Yields the commands that are left to run: a `reset` or `restore` that was confirmed and has not
 * finished, the restore of an etcd that has lost most of its disks, and unfinished removals.
 */
export function* unfinishedWipesOf(sim: Simulation): Generator<Command> {
  const { cluster, stack, user } = sim;
  const wipe = user.unfinishedWipe ?? (hasLostQuorum(cluster) ? "restore" : undefined);
  if (wipe) {
    declareAll(sim);
    for (const node of stack.nodes) node.paused = false;
    // An interrupted `--replace` may have left the old cluster with its quorum.
    const restore = async () => {
      const result = await sim.restore();
      return codesOf(result).some(hasQuorum) ? replaceCluster(sim) : result;
    };
    yield wipe === "reset" ? () => sim.reset() : restore;
  }
  yield* unfinishedRemovalsOf(sim);
}

const hasQuorum = (code: StopCode) => code === "has-quorum" || code === "restore-expired";

/** A removal needs a healthy cluster. In any other, the user declares the node again. */
function* unfinishedRemovalsOf(sim: Simulation): Generator<Command> {
  const { cluster, stack } = sim;
  const isSound = (machine: Machine) =>
    machine.fullyHealthySince < Infinity &&
    machine.isReachable &&
    !machine.isDrained &&
    !machine.harm &&
    !machine.failsEtcdCheck;
  for (const [hostname, node] of stack.removed) {
    const machine = sim.machine(hostname);
    const isMember = cluster.nodes.has(hostname) || cluster.memberOf(machine);
    if (stack.nodes.includes(node) || !(isMember || machine.active)) continue;
    const isPossible =
      machine.isReachable && cluster.machines.every((each) => each === machine || isSound(each));
    if (isMember && isPossible) yield removalOf(sim, hostname);
    else stack.nodes.push(node);
  }
}

/** Declares the nodes again whose removal has not finished. `reset` leaves undeclared ones alone. */
function declareAll(sim: Simulation): void {
  const { nodes, removed } = sim.stack;
  for (const node of removed.values())
    if (!nodes.includes(node) && sim.machine(node.hostname).persisted) nodes.push(node);
}

/** @param first - The index of the command's node, from which the volume's nodes are counted. */
function addVolume(sim: Simulation, { kind, nodes }: Volume, first: number): void {
  const { storage } = sim.cluster;
  const name = `v${sim.cluster.nextId()}`;
  const machines = [...new Set(nodes.map((index) => nodeAt(sim, first + index).hostname))]
    .map((hostname) => sim.machine(hostname))
    .filter(({ isHealthy }) => isHealthy);
  const [machine] = machines;
  if (!machine) return;
  if (kind === "detached" && storage.kind === "longhorn") storage.addDetached(name, machines);
  else if (kind === "local") storage.addLocal(name, machine);
  else if (kind === "onSecondDisk" && machine.disks.find("u-media"))
    machine.volumePaths.push(`/var/mnt/media/${name}`);
  else machine.volumePaths.push(`/var/lib/${name}/pool`);
}

/** Counts the commands that stopped for data, and those that erased it. */
export function tallyWipe(wipe: Wipe, run: RunResult, tally: (what: string) => void): void {
  if (actionsOf(run).includes("erase-data")) tally(`wipe: ${wipe.type} stops for data`);
  if (run.changes.some((change) => /^reset|maintenance$/.test(change))) tally(`wipe: ${wipe.type}`);
}
