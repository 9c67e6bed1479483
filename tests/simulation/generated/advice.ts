/**
 * A simulated user who does what a stop says. The user takes any remedy whose condition holds, and
 * that remedy must work. A bypass is only the last resort.
 */

import type { Finding } from "../../../lib/rollout/model/finding.ts";
import { runbook } from "../../../lib/rollout/stop/catalog.ts";
import { isBypass, orderRemedies, type Remedy, repair } from "../../../lib/rollout/stop/remedy.ts";
import type { Stop } from "../../../lib/rollout/stop/stop.ts";
import type { Cluster } from "../model/cluster.ts";
import type { Machine } from "../model/machine.ts";
import { brokenReleases, harmfulSchematic, type PatchName } from "../model/machine-config.ts";
import { minorOf } from "../model/oracle.ts";
import type { Simulation } from "../simulation.ts";
import { isHarmful, undoCharts } from "../support/releases.ts";
import { oneRunNamesOf } from "../support/stops.ts";
import type { RunResult } from "../support/user.ts";
import { badPatches, goodPatches, harmfulPatches, type Tally } from "./scenario.ts";

/** A command that the user runs again after each remedy. */
export type Command = () => Promise<RunResult>;

type Action = Remedy["action"];

/** Takes a remedy. It may start other commands, whose stops the user follows too. */
type Take = (followUp: (command: Command) => Promise<unknown>) => unknown;

/**
 * Returns how the user takes a remedy, or false if its condition does not hold.
 *
 * @param run - The run that has stopped.
 */
function wayToTake(sim: Simulation, remedy: Remedy, run: RunResult): Take | false {
  const { stack, user } = sim;
  const remedies = run.remedies;
  const hostnames = "hostnames" in remedy ? remedy.hostnames : [];
  const nodes = stack.nodes.filter(({ hostname }) => hostnames.includes(hostname));
  /** Does something to each of the remedy's machines for which a condition holds. */
  const forEach = (holds: (machine: Machine) => unknown, act: (hostname: string) => void) => {
    const chosen = hostnames.filter((hostname) => holds(sim.machine(hostname)));
    if (chosen.length === 0) return false;
    return () => {
      for (const hostname of chosen) act(hostname);
      sim.wait(60);
    };
  };
  const setPaused = (paused: boolean) => () => {
    for (const node of nodes) node.paused = paused;
  };

  switch (remedy.action) {
    case "run-again":
    case "wait":
      return () => sim.wait(300);
    case "bring-back":
    case "open-port":
      return () => sim.heal();
    case "repair":
      return () => {
        // As the guide says, a volume whose only key went with the system disk is erased.
        for (const { disks } of sim.cluster.machines.filter(hasLostKey))
          disks.wipePartition("u-media");
        sim.heal();
      };
    case "command":
      return wayToFinishRestore(sim, remedy.instruction);
    // The scenarios prepare wiped machines before they follow any advice.
    case "check-boot-order":
    case "edit":
    case "wipe-disk":
    case "reinstall":
    case "rebuild-member":
    case "restore-over-quorum":
      return false;
    case "uncordon":
      return () => {
        for (const hostname of hostnames) {
          // A node that is halfway through its removal is no longer in the stack.
          const node = nodes.find((each) => each.hostname === hostname);
          if (node?.paused) node.paused = false;
          else sim.uncordonByHand(hostname);
        }
        sim.wait(300);
      };
    case "fix":
      return wayToFixConfig(sim, run);
    case "set-version":
      // A user who has reverted a version on purpose does not keep it, if there is a way back.
      if (remedies.some(allowsDowngrade) && !wasUpgradedByHand(sim, remedy.version)) return false;
      return () => Object.assign(stack, { [remedy.key]: remedy.version });
    case "pin-version":
      return () => pinTalos(sim, remedy);
    case "unpause":
      return !isBeyondRepair(sim, hostnames, remedies) && setPaused(false);
    case "redeclare":
      return (followUp) => {
        const removed = hostnames.flatMap((hostname) => stack.removed.get(hostname) ?? []);
        stack.nodes.push(...removed);
        revertBadEdits(sim);
        if (remedy.to === "move-endpoint") stack.revert("removeVirtualIp");
        else for (const node of removed) node.paused = true;
        return followUp(() => sim.up());
      };
    case "up":
      return (followUp) => followUp(() => sim.up());
    case "go-back":
      return (
        canGoBack(sim, remedy) &&
        !isOnlyAboutLostKey(sim, run) &&
        wayToEdit(sim, run, () => goBack(sim, remedy))
      );
    case "pause":
      return nodes.some(({ paused }) => !paused) && setPaused(true);
    case "edit-on-node":
      return forEach(
        ({ active }) => active?.blocksEtcd,
        (hostname) => sim.drift(hostname, "correctEtcdFirewall"),
      );
    case "reset-at-console":
      return forEach(
        ({ active }) => active?.breaks.access,
        (hostname) => {
          sim.wipe(hostname);
          for (const node of nodes.filter((each) => each.hostname === hostname))
            Object.assign(node, { paused: false, generation: node.generation + 1 });
        },
      );
    // These are the rows of the guide, for a user who has looked at the machines.
    case "give-up":
      return (
        wayToTake(sim, { action: "reset-at-console", hostnames }, run) ||
        wayToTake(sim, { action: "restore" }, run) ||
        wayToRemove(sim, { action: "remove-node", because: "gone", hostnames }) ||
        wayToRemove(sim, {
          action: "remove-node",
          because: "damaged",
          hostnames: hostnames.filter((hostname) => cannotBeRepaired(sim, hostname, run)),
        })
      );
    case "remove-node":
      return wayToRemove(sim, remedy);
    case "restore":
      return (
        hasLostQuorum(sim.cluster) &&
        ((followUp) => followUp(untilDone(sim, /'s restore: succeeded/, () => sim.restore())))
      );
    case "erase-data":
      if (remedy.in === "entry") return false;
      return () => Object.assign(user, { eraseData: [...user.eraseData, ...remedy.names] });
    case "allow":
      return () => {
        if (remedy.in === "stack file") stack.allow = [...stack.allow, ...remedy.names];
        else user.exported = { ...user.exported, allow: oneRunNamesOf({ remedies: [remedy] }) };
      };
  }
}

/** Reboots the workers that an unfinished restore has left behind, if the instruction says so. */
function wayToFinishRestore(sim: Simulation, instruction: string): Take | false {
  const [, workers] = /finish the restore, run phoebe reboot ([\w ]+)\./.exec(instruction) ?? [];
  return workers ? (followUp) => followUp(() => sim.reboot(...workers.split(" "))) : false;
}

/** Whether a run is another command than `pulumi up`, and so applies no edit. */
const isOperation = ({ plan }: RunResult) => !plan;

/** Edits the stack. Before an operation is repeated, `pulumi up` has to apply the edit. */
const wayToEdit =
  (sim: Simulation, run: RunResult, edit: () => void): Take =>
  (followUp) => {
    edit();
    return isOperation(run) && followUp(() => sim.up());
  };

const hasLostKey = ({ volumes }: Machine) =>
  volumes.statuses["u-media"]?.error?.includes("no handlers available") === true;

/** Whether a stop is about a volume that a reinstalled node cannot open, and about no bad config. */
function isOnlyAboutLostKey(sim: Simulation, { stops, remedies }: RunResult): boolean {
  const machines = stops.flatMap(({ nodes = [] }) =>
    nodes.map(({ hostname }) => sim.machine(hostname)),
  );
  return (
    remedies.some(pointsToVolumeGuide) &&
    machines.length > 0 &&
    machines.every((machine) => hasLostKey(machine) && !runsBadConfig(machine))
  );
}

function wayToFixConfig(sim: Simulation, run: RunResult): Take | false {
  // The remedy says "if an edit is the cause", which a bad edit of another node is not.
  if (isOnlyAboutLostKey(sim, run)) return false;
  // The stack may be correct already, and not have reached every node: an operation applies no
  // config, and a run may have stopped after its first repair.
  const isUnapplied =
    sim.cluster.machines.some(runsBadConfig) &&
    (isOperation(run) || run.changes.length > 0) &&
    !needsMoreThanRerun(sim, run);
  return (hasBadEdit(sim) || isUnapplied) && wayToEdit(sim, run, () => revertBadEdits(sim));
}

/**
 * Whether a stop shows that running the same files again is no fix: it has rolled them back on a
 * node that an unfinished restore has yet to reboot.
 */
const needsMoreThanRerun = ({ user }: Simulation, { stops }: RunResult): boolean =>
  user.unfinishedWipe === "restore" && stops.some(({ code }) => code === "rollback-failed");

/** Whether the user gives up on these paused nodes, and removes one instead. */
const isBeyondRepair = (
  sim: Simulation,
  hostnames: readonly string[],
  remedies: readonly Remedy[],
) =>
  remedies.some(({ action }) => action === "give-up") &&
  sim.stack.nodes.every(({ hostname, paused }) => paused || sim.machine(hostname).isHealthy) &&
  hostnames.some((hostname) => sim.machine(hostname).isBrokenByConfig);

/** The guide says to undo an edit that has broken a node, and that a removal needs a quorum. */
function cannotBeRepaired(sim: Simulation, hostname: string, { stops, outcome, plan }: RunResult) {
  const { isHealthy, isReachable } = sim.machine(hostname);
  const isSuspect =
    stops.some(({ suspects }) => suspects?.includes(hostname)) ||
    // An operation applies no config, and so its stop blames no edit.
    (!plan && runsBadConfig(sim.machine(hostname)));
  const isStuck = !isHealthy || outcome === "refused";
  return sim.cluster.hasQuorum && isReachable && isStuck && !isSuspect;
}

const allowsDowngrade = (remedy: Remedy) =>
  remedy.action === "allow" && remedy.names.some((name) => name.startsWith("downgrade/"));

const wasUpgradedByHand = ({ cluster }: Simulation, version: string) =>
  cluster.history.some(({ text }) => text.endsWith(`${version} by hand`));

const brokenPatches = [...badPatches, ...harmfulPatches];

/** A config also names the kubelet's version, which may be a broken release. */
const runsBadConfig = ({ isBrokenByConfig, harm, active }: Machine) =>
  isBrokenByConfig ||
  harm ||
  active?.blocksEtcd ||
  active?.kubeletVersion === brokenReleases.kubelet;

/** Whether a version of Kubernetes has a component that does not start. */
export const isBrokenRelease = (version: string) => Object.values(brokenReleases).includes(version);

const hasBadEdit = ({ stack }: Simulation) =>
  stack.releases.some(isHarmful) ||
  isBrokenRelease(stack.kubernetesVersion) ||
  stack.schematicId === harmfulSchematic ||
  stack.nodes.some(({ patches }) => brokenPatches.some((patch) => patches.includes(patch)));

function revertBadEdits(sim: Simulation): void {
  const { stack } = sim;
  undoCharts(sim);
  if (isBrokenRelease(stack.kubernetesVersion)) stack.kubernetesVersion = "v1.35.1";
  for (const patch of brokenPatches) stack.revert(patch);
  if (stack.schematicId === harmfulSchematic) stack.schematicId = "plain";
}

type GoBack = Extract<Remedy, { action: "go-back" }>;

/** The harmless patches that the user has added since the last successful run. */
const newPatchesOf = ({ stack }: Simulation): PatchName[] =>
  goodPatches.filter((patch) =>
    stack.nodes.some(
      ({ hostname, patches }) =>
        patches.includes(patch) && stack.applied.get(hostname)?.includes(patch) === false,
    ),
  );

/** Whether anything is left to undo. A new minor version of Kubernetes, for example, has to stay. */
const canGoBack = (sim: Simulation, { previous, allow, isOnlyReleases, releases }: GoBack) =>
  isOnlyReleases
    ? sim.stack.releases.some((each) => releases?.includes(each.name) && isHarmful(each))
    : hasBadEdit(sim) ||
      allow.some((name) => !sim.user.exported.allow?.includes(name)) ||
      newPatchesOf(sim).length > 0 ||
      Object.entries(previous).some(
        ([key, version]) => sim.stack[key as "talosVersion"] !== version,
      );

function pinTalos({ stack }: Simulation, pin: NonNullable<GoBack["kept"]>) {
  for (const hostname of pin.hostnames) stack.node(hostname).talosVersion = pin.version;
}

function goBack(
  sim: Simulation,
  { previous, kept, allow, releases, isOnlyReleases }: GoBack,
): void {
  const { stack, user } = sim;
  undoCharts(sim, ({ name }) => releases?.includes(name));
  if (isOnlyReleases) return;
  revertBadEdits(sim);
  for (const patch of newPatchesOf(sim)) stack.revert(patch);
  Object.assign(stack, previous);
  if (kept) pinTalos(sim, kept);
  user.exported = { ...user.exported, allow };
}

function wayToRemove(
  sim: Simulation,
  { hostnames, because }: Extract<Remedy, { action: "remove-node" }>,
): Take | false {
  const applies = {
    gone: ({ active }: Machine) => !active,
    "waiting-to-join": ({ active, etcdData }: Machine) => active && !etcdData,
    damaged: () => true,
    undeclared: () => true,
  }[because];
  // A stack file without a control plane node does not load.
  const leavesControlPlane = (hostname: string) =>
    sim.stack.nodes.some((node) => node.role === "controlplane" && node.hostname !== hostname);
  const hostname = hostnames.find((each) => applies(sim.machine(each)) && leavesControlPlane(each));
  if (!hostname) return false;
  if (because === "gone" || because === "waiting-to-join")
    return () => sim.removeNode(hostname, "lost");

  return (followUp) => followUp(removalOf(sim, hostname));
}

/** Returns the command that removes and resets a node, unless a remedy on the way has removed it. */
export const removalOf = (sim: Simulation, hostname: string): Command =>
  untilDone(sim, new RegExp(`remove-node ${hostname} --(lost|reset): succeeded`), () =>
    sim.removeNode(hostname, "reset"),
  );

/**
 * Returns a command that gives way to `pulumi up` once a remedy of one of its stops has done its work.
 *
 * @param success - What the cluster's history then says.
 */
function untilDone(sim: Simulation, success: RegExp, command: Command): Command {
  const { history } = sim.cluster;
  const start = history.length;
  const isDone = () => history.slice(start).some(({ text }) => success.test(text));
  return () => (isDone() ? sim.up() : command());
}

/**
 * Corrects what a refusal has found in the user's files: a skipped minor version, a changed pod
 * subnet, or an invalid patch. Such a refusal has no remedies, or only written instructions.
 */
function correctFiles(
  sim: Simulation,
  { check, hostnames }: Pick<Finding, "check" | "hostnames">,
): void {
  const { stack } = sim;
  if (check === "rejected-config")
    for (const patch of ["rejected", "rejectedReboot"] as const) stack.revert(patch);
  const members = sim.cluster.machines.filter(({ active, etcdData }) => active && etcdData);
  const limit = (declared: string, running: string) =>
    minorOf(declared) - minorOf(running) > 1 ? `v1.${minorOf(running) + 1}.0` : declared;
  for (const { active } of members)
    stack.kubernetesVersion = limit(stack.kubernetesVersion, active?.controlPlaneVersion ?? "");

  for (const node of stack.nodes.filter(({ hostname }) => hostnames.includes(hostname))) {
    const machine = sim.machine(node.hostname);
    const declared = node.talosVersion ?? stack.talosVersion;
    const reachable = limit(declared, machine.image.talosVersion);
    if (reachable !== declared) node.talosVersion = reachable;

    const isJoining = node.role !== "worker" && !machine.etcdData && !sim.nodeObject(node.hostname);
    const running = (isJoining ? (members[0] ?? machine) : machine).active;
    stack.revert("podSubnet", node.hostname);
    if (running?.text.includes("172.20.")) stack.patch("podSubnet", node.hostname);
  }
}

/** How a command ended, and the remedies that the user took on the way. */
export interface Ending {
  readonly result: RunResult;
  readonly remedies: readonly string[];
}

const withoutEdit: readonly Action[] = ["run-again", "wait", "bring-back", "open-port", "repair"];

/** After this many remedies, the user has seen that they work, and need not get to the end. */
const maxRemedies = 6;

/**
 * Runs a command, and takes a remedy of each stop until it succeeds. Nobody knows whether time or a
 * repair by hand ends a cause, so the user tries that once, and takes another remedy if the stop recurs.
 *
 * @param within - The remedies that have started this command. Its stops must not lead back to them.
 * @throws {ViolationError} If a stop has no remedy, or the chosen remedy leads to an earlier stop.
 */
export async function runWithAdvice(
  sim: Simulation,
  command: Command,
  within: readonly Action[] = [],
): Promise<Ending> {
  const taken: string[] = [];
  const stops: RunResult[] = [];
  const waitedFor: RunResult[] = [];
  let result = await command();
  while (result.outcome !== "succeeded" && taken.length < maxRemedies) {
    const stop = result;
    const hasWaited = waitedFor.some((earlier) => repeats(stop, earlier));
    const choice = choose(sim, stop, [
      ...within,
      ...(hasWaited ? withoutEdit : findDoubtful(stop)),
    ]);
    if (!choice) throw sim.violation(`stop: no remedy: ${stop.error}`);

    sim.cluster.trace(`* the user follows the advice: ${choice.name}`);
    // Only an operation follows a correction up with `pulumi up`, which cannot lead back to it.
    const isCorrection = ["fix", "go-back"].includes(choice.name);
    const started = isCorrection ? within : [...within, choice.name as Action];
    await choice.take((next) => runWithAdvice(sim, next, started));
    result = await command();
    const isAttempt = withoutEdit.includes(choice.name as Action);
    (isAttempt ? waitedFor : stops).push(stop);
    if (stops.some((earlier) => repeats(result, earlier)))
      throw sim.violation(`stop: "${choice.name}" does not work: ${stop.error}`);
    if (!isAttempt || !repeats(result, stop)) taken.push(choice.name);
  }
  return { result, remedies: taken };
}

/** A stop that suspects another cause does not promise that going back works, so that comes second. */
const findDoubtful = ({ remedies }: RunResult): Action[] =>
  remedies.some((each) => each.action === "fix" && each.because === "other cause")
    ? ["go-back"]
    : [];

/** A step refuses a skipped version of Talos if its node has joined the cluster since the plan. */
function findLateVersionRefusal({ stops }: RunResult) {
  const check = "talos-upgrade-path" as const;
  const stop = stops.find(
    ({ code, facts }) => code === "refused" && facts?.some((fact) => fact.includes(`[${check}]`)),
  );
  return stop?.nodes && { check, hostnames: stop.nodes.map(({ hostname }) => hostname) };
}

function choose(sim: Simulation, run: RunResult, excluded: readonly Action[]) {
  const refusal =
    findLateVersionRefusal(run) ??
    run.plan?.prevented.refusals.find(
      ({ check, remedies }) =>
        check !== "outage" && remedies.every((remedy) => "instruction" in remedy),
    );
  if (refusal) return { name: "correct the files", take: () => correctFiles(sim, refusal) };
  // The summary says to resolve the blocked nodes first.
  const ofBlocked = run.plan?.prevented.refusals.length
    ? []
    : run.plan?.prevented.blocked.flatMap(({ remedies }) => remedies);
  return (
    chooseAmong(sim, run, orderRemedies(ofBlocked ?? []), excluded) ??
    chooseAmong(sim, run, run.remedies, excluded) ??
    chooseAmong(sim, run, run.remedies.filter(pointsToVolumeGuide).map(asRepair), excluded)
  );
}

/** The user's repair by hand includes what that guide says. */
const pointsToVolumeGuide = (remedy: Remedy): boolean =>
  remedy.action === "edit" && remedy.instruction.includes(runbook.failedVolume);
const asRepair = (): Remedy => repair("");

function chooseAmong(
  sim: Simulation,
  run: RunResult,
  printed: readonly Remedy[],
  excluded: readonly Action[],
) {
  // During a halt, a fix can also be a repair by hand.
  const remedies = printed.flatMap((remedy) =>
    remedy.action === "fix" && remedy.duringHalt ? [remedy, repair("")] : remedy,
  );
  const choices = remedies.flatMap((remedy) => {
    const take = !excluded.includes(remedy.action) && wayToTake(sim, remedy, run);
    return take ? [{ name: remedy.action, take, isSafe: !isBypass(remedy) }] : [];
  });
  const safe = choices.filter(({ isSafe }) => isSafe);
  return safe[Math.floor(sim.cluster.scheduler.randomBetween(0, safe.length))] ?? choices[0];
}

/**
 * Takes any remedy of a failed `pulumi up` that is no bypass, and runs it again. Faults may still be
 * active, so that run need not succeed. The oracle checks that it does no harm.
 */
export async function tryAnyRemedy(sim: Simulation, run: RunResult, tally: Tally): Promise<void> {
  const choice = run.plan && run.outcome === "failed" && choose(sim, run, ["allow", "erase-data"]);
  if (!choice) return;
  sim.cluster.trace(`* the user follows the advice at once: ${choice.name}`);
  tally(`step: ${choice.name}`);
  await choice.take((next) => next());
  await sim.up();
}

/** Why a run stops, without the durations and IDs, which differ from one run to the next. */
const gistOf = ({ stops, plan }: RunResult) =>
  JSON.stringify([
    stops.map(({ code, nodes, about, waited, facts }: Stop) => [
      [code, nodes, about, waited?.what],
      facts?.map((fact) => fact.replace(/\d+ (s|min)\b|(?<=@)\w+/g, "")),
    ]),
    plan?.prevented,
  ]);

/** Whether a run ends like an earlier one, without a change that the other had not come to. */
const repeats = (next: RunResult, earlier: RunResult) =>
  next.outcome !== "succeeded" &&
  gistOf(next) === gistOf(earlier) &&
  next.changes.every((change) => earlier.changes.includes(change));

/** Whether too few of etcd's members have their data to form a quorum. */
export function hasLostQuorum({ members, exists }: Cluster): boolean {
  const voters = members.filter(({ learner }) => !learner);
  return exists && 2 * voters.filter(({ machine }) => machine.etcdData).length <= voters.length;
}
