/**
 * Plays a generated scenario against the simulated cluster, and checks each command's outcome. A
 * scenario has rounds: stack edits and incidents (faults or manual changes), then one command.
 */

import { backupCheck } from "../model/addons.ts";
import { parseConfig } from "../model/machine-config.ts";
import { minorOf } from "../model/oracle.ts";
import { Simulation } from "../simulation.ts";
import { addReleases, declareChart } from "../support/releases.ts";
import { downgradesFrom } from "../support/stack.ts";
import { oneRunNamesOf } from "../support/stops.ts";
import type { RunResult } from "../support/user.ts";
import { tryAnyRemedy } from "./advice.ts";
import { applyEdit, applyIncident, nodeAt, onNewTalos, talosVersionFor } from "./events.ts";
import { recover, runningVersions } from "./recover.ts";
import type { Interruption, Reboot, Round, Scenario, Tally, Wipe } from "./scenario.ts";
import { prepareWipe, tallyWipe } from "./wipes.ts";

/**
 * Runs a scenario's rounds on the cluster from `start`, and then what is left to do.
 *
 * @returns The outcome.
 * @throws {ViolationError} With the history that led to it.
 */
export async function play(sim: Simulation, scenario: Scenario, tally: Tally): Promise<string> {
  if (scenario.hasHealthCheck) sim.stack.healthChecks = [backupCheck];
  if (scenario.hasOldSkips) {
    const gates = ["storage", "checks", "drain"] as const;
    const allow = sim.stack.nodes.flatMap(({ hostname }) =>
      gates.map((gate) => `skip/${gate}/${hostname}`),
    );
    sim.user.exported = { allow };
  }
  if (scenario.hasUnknownDriver) {
    sim.cluster.addons.driver = "new.example.com";
    sim.stack.allow = [...sim.stack.allow, "check/unchecked-storage/new.example.com"];
  }
  const releaseEdits = (sim.cluster.exists && scenario.releaseEdits) || [];
  if (releaseEdits.some(Boolean)) addReleases(sim);
  for (const [index, round] of scenario.rounds.entries()) {
    const edit = releaseEdits[index];
    if (edit) declareChart(sim, edit.release, edit.chart);
    const run = await playRound(sim, round, tally);
    if (scenario.followsAdvice) await followAdvice(sim, run, tally);
    else if (scenario.isHasty) await tryAnyRemedy(sim, run, tally);
  }
  if (scenario.revertsAtEnd) applyEdit(sim, { type: "revert" });
  const outcome = await recover(sim, tally);
  if (sim.cluster.history.some(({ text }) => text.includes("(downgrade)")))
    tally("feature: downgrade");
  return `with faults, ${outcome}`;
}

/** Exports the skips that a stop offers, for all later commands, and runs `up` with them. */
async function followAdvice(sim: Simulation, run: RunResult, tally: Tally): Promise<void> {
  const allow = oneRunNamesOf(run);
  const isSkip = (name: string) => {
    const [kind, gate] = name.split("/");
    return kind === "skip" && gate !== "lease" && gate !== "etcd";
  };
  if (allow.length === 0 || !allow.every(isSkip)) return;
  sim.user.exported = { allow };
  const { log } = await upAndCheck(sim, [], false);
  if (log.some((line) => line.includes("skipping the"))) tally("feature: a gate is skipped");
}

/** Creates the cluster with which a scenario begins. */
export async function start(scenario: Scenario): Promise<Simulation> {
  const { allowQuorumLoss, maxUnavailableWorkers } = scenario;
  const patches = scenario.locksSecondDisks ? (["lockedVolume"] as const) : [];
  const setup = {
    ...scenario,
    patches,
    stack: {
      allow: allowQuorumLoss ? ["quorum/two-nodes"] : [],
      maxUnavailableWorkers,
      ...(scenario.startsAtNewTalos && { talosVersion: onNewTalos["v1.14.1"] }),
    },
    isGenerated: true,
  };
  if (scenario.start === "running") return Simulation.running(setup);
  if (scenario.start === "unmanaged") return Simulation.unmanaged(setup);

  const sim = new Simulation(setup);
  // "Used" machines already have some version of Talos on their disks.
  for (const [index, { hostname }] of scenario.start === "used" ? sim.stack.nodes.entries() : []) {
    const version = ["v1.14.0", "v1.14.1", "v1.13.0"][(scenario.seed + index) % 3] as string;
    sim.preinstallTalos(hostname, talosVersionFor(sim, version));
  }
  return sim;
}

async function playRound(sim: Simulation, round: Round, tally: Tally) {
  for (const edit of round.edits) applyEdit(sim, edit);
  for (const incident of round.incidents) applyIncident(sim, incident);
  sim.wait(round.waitSeconds);

  const { command } = round;
  const wipe = typeof command === "object" && "volumes" in command ? command : undefined;
  const wipeCommand = wipe && (await prepareWipe(sim, wipe));

  const injected: string[] = [];
  for (const interruption of interruptionsOf(round, wipe)) {
    sim[interruption.moment](matcherFor(interruption), () => {
      injected.push(interruption.incident.type);
      applyIncident(sim, interruption.incident);
    });
  }

  // The oracle checks the advice of a status, at any of the command's first thousand calls.
  let calls = Math.floor(10 ** sim.cluster.scheduler.randomBetween(0, 3));
  sim.before(
    () => --calls === 0,
    () => sim.startStatus(),
  );

  const result = await (wipeCommand?.() ?? runCommand(sim, round, injected));
  if (wipe) tallyWipe(wipe, result, tally);
  tallyCanariesAndPauses(sim, result.changes, tally);
  if (result.log.some((line) => line.endsWith(") has rebooted"))) tally("feature: phoebe reboot");
  tallyTalosVersions(sim, tally);
  tally(`run: ${result.outcome}`);
  if (result.stops.some(({ code }) => code === "rolled-back")) tally("run: rolled back");
  for (const type of injected) tally(`during a run: ${type}`);
  for (const change of result.changes) tally(`call: ${change.replace(/ \w+/, "")}`);
  return result;
}

function tallyTalosVersions({ cluster }: Simulation, tally: Tally): void {
  const minors = new Set(cluster.members.map(({ machine }) => minorOf(machine.image.talosVersion)));
  if (minors.has(15)) tally(`feature: ${minors.size > 1 ? "mixed Talos" : "Talos 1.15"}`);
}

/** `reset` and `restore` take the Kubernetes API down, so no lease keeps a second operator out. */
function interruptionsOf({ interruptions }: Round, wipe: Wipe | undefined) {
  const runsAlone = ["reset", "restore", "replace"].includes(wipe?.type ?? "");
  return interruptions.filter(({ incident }) => !runsAlone || incident.type !== "concurrentUp");
}

function runCommand(
  sim: Simulation,
  { command, allowsDowngrade }: Round,
  injected: readonly string[],
) {
  const isReboot = typeof command === "object" && "reboot" in command;
  return isReboot ? reboot(sim, command) : upAndCheck(sim, injected, allowsDowngrade);
}

function tallyCanariesAndPauses(
  { stack }: Simulation,
  changes: readonly string[],
  tally: Tally,
): void {
  for (const { hostname, talosVersion, paused } of stack.nodes) {
    if (talosVersion && changes.includes(`upgrade ${hostname}`)) tally("feature: canary upgraded");
    if (paused && changes.length > 0) tally("feature: changes beside a paused node");
  }
}

async function reboot(sim: Simulation, command: Reboot) {
  const named = command.reboot.map((index) => nodeAt(sim, index));
  const expected = named.length > 0 ? named : sim.stack.nodes.filter(({ paused }) => !paused);
  const bootsBefore = expected.map(({ hostname }) => sim.machine(hostname).boots);

  const result = await sim.reboot(...named.map(({ hostname }) => hostname));
  for (const [index, { hostname }] of result.outcome === "succeeded" ? expected.entries() : []) {
    const hasRebooted = sim.machine(hostname).boots !== bootsBefore[index];
    sim.assert(hasRebooted, `success: ${hostname} has not rebooted`);
  }
  return result;
}

/**
 * Returns a predicate that selects the `nth` API call, at which an interruption occurs. `counts`
 * says which calls are counted: all, all writes, or only the writes that change a machine.
 */
function matcherFor({ counts, nth }: Interruption) {
  let count = 0;
  return (call: string, mutates: boolean) => {
    // Only Kubernetes API calls contain a slash, so any other write changes a machine.
    const isCounted =
      counts === "calls" || (mutates && (counts === "writes" || !call.includes("/")));
    return isCounted && count++ === nth;
  };
}

/**
 * Runs `pulumi up`, and checks that it refuses forbidden edits and succeeds only if the nodes match
 * the stack. `injected` lists the incidents that occur during the run.
 */
async function upAndCheck(sim: Simulation, injected: readonly string[], allowsDowngrade: boolean) {
  const { cluster } = sim;
  const { nodes } = sim.stack.declare();
  const startedAt = cluster.scheduler.now;
  const isFaultFree =
    cluster.faults.size === 0 &&
    cluster.machines.every(
      (machine) => machine.isHealthy && machine.isReachable && machine.hasKubeletCertificate,
    );
  const mustRefuse = isFaultFree && isForbidden(sim);
  const reachable = nodes.filter(
    ({ hostname }) => sim.machine(hostname).isReachable && !sim.machine(hostname).isShuttingDown,
  );

  const result = await sim.up({
    allow: downgradesFrom(allowsDowngrade ? runningVersions(sim) : []),
  });
  if (mustRefuse && injected.length === 0) {
    sim.assert(result.outcome === "refused", "forbidden: the edit is not refused");
  }
  if (result.outcome === "succeeded" && !injected.includes("concurrentUp")) {
    const undisturbed = reachable.filter(
      ({ hostname }) => sim.machine(hostname).faultedAt < startedAt,
    );
    const differences = sim.oracle.findDifferences(undisturbed);
    for (const { hostname, paused } of undisturbed) {
      const { active, isBrokenByConfig } = sim.machine(hostname);
      if (!paused && (isBrokenByConfig || active?.isIneffective) && !isKnownFault(sim, hostname))
        differences.push(`the config of ${hostname} does not work`);
    }
    sim.assert(differences.length === 0, `success: ${differences.join(", ")}`);
  }
  return result;
}

/** Whether a node's fault was caused manually or already reported, so that a run may succeed. */
function isKnownFault({ cluster }: Simulation, hostname: string): boolean {
  const report = new RegExp(
    `${hostname}.*(not found|no such file|no disks matched|crash.* by hand)`,
  );
  return cluster.history.some(({ text }) => report.test(text));
}

/** Whether the stack skips a minor version in either direction, or has an immutable change. */
function isForbidden(sim: Simulation): boolean {
  const { nodes, kubernetesVersion } = sim.stack.declare();
  const isDowngrade = nodes.every(
    ({ hostname, talosVersion }) =>
      minorOf(sim.machine(hostname).image.talosVersion) - minorOf(talosVersion) > 1,
  );
  return (
    isDowngrade ||
    nodes.some(({ hostname, paused, talosVersion, machineConfig }) => {
      const { active, image } = sim.machine(hostname);
      if (paused || !active) return false;
      return (
        active.specs.immutable !== parseConfig(machineConfig).specs.immutable ||
        minorOf(talosVersion) - minorOf(image.talosVersion) > 1 ||
        minorOf(kubernetesVersion) - minorOf(active.controlPlaneVersion) > 1
      );
    })
  );
}
