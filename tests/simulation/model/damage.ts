/**
 * The oracle's rules for guarantee 15. A regression is a part of the model that was healthy when
 * the rollout began, or a pod that was when a later run began, and is broken now.
 * Only a pod that a bad update by Flux has broken is none.
 * Damage on a paused node counts too, unless only a test pod could have shown that the part had
 * worked (`#wasNeverTestable`). The rules know nothing of phoebe's baseline.
 */

import { allowedSizeOf } from "./allowed.ts";
import type { Cluster } from "./cluster.ts";
import { HiddenFaults, waivesTests } from "./hidden-faults.ts";
import { installerOf, type Machine } from "./machine.ts";
import { type Json, type MachineConfig, parseConfig } from "./machine-config.ts";
import { type Part, Parts } from "./parts.ts";
import type { Process, Run } from "./process.ts";
import { charts } from "./releases.ts";
import { Skips } from "./skips.ts";

/** A regression this recent is no violation: it may have followed phoebe's last comparison. */
const graceSeconds = 15;

/** After this time, a pod that has crashed counts as working again. */
const provenSeconds = 3600;

/** What a node runs: its image, and the value of each setting by its path. */
type Things = ReadonlyMap<string, string>;

/** A step of a change to one node. A plain reboot and a reset give it nothing. */
export type Step =
  | { readonly type: "drain" | "reboot" | "reset" }
  | { readonly type: "image"; readonly installer: string }
  | { readonly type: "config"; readonly config: MachineConfig; readonly isTry?: boolean };

/** Everything that one process does to one node. */
interface Change {
  readonly process: Process;
  readonly machine: Machine;
  readonly at: number;
  /** Whether the node was broken or unverified before it. */
  readonly isRepair: boolean;
  /** What it had to wait for when it began. Cleared once it has been seen to go back. */
  regressions: readonly Part[];
}

/** Lasts from the first change of a node until `pulumi up` or `phoebe reboot` succeeds. */
interface Rollout {
  /** The parts that were healthy when it began. */
  readonly healthy: Set<Part>;
  /** What each node that it has changed ran before. */
  readonly originals: Map<Machine, { installer: string; config: MachineConfig | undefined }>;
  /** The things that it has replaced, as `<hostname> <path>=<value>`. */
  readonly replaced: Set<string>;
  readonly changes: Change[];
  /** When it first gave each thing to any node, by `<path>=<value>`. */
  readonly givenAt: Map<string, number>;
  /** The run that has installed each machine during the rollout. */
  readonly installers: Map<Machine, Run>;
  /** The processes that have changed a release. */
  readonly releases: Process[];
  /** The machines that have got something back. */
  readonly wentBack: Set<Machine>;
  /** For each hostname that was paused when it began, the start of the first run without that. */
  readonly pausedUntil: Map<string, number>;
  hasRebooted: boolean;
}

/** Reports a rollout that goes on, or succeeds, while there is a regression. */
export class Damage {
  /**
   * Counts the changes of running nodes. One is `watched` if any damage to its node would be a
   * regression. The other keys say why it would not.
   */
  readonly coverage: Record<string, number> = {};
  /** The nodes that the user has chosen to pause, although no stop has advised that. */
  readonly abandoned = new Set<Machine>();
  readonly #cluster: Cluster;
  readonly #report: (violation: string) => void;
  readonly #parts: Parts;
  readonly #hidden: HiddenFaults;
  readonly #skips = new Skips();
  readonly #changes: Change[] = [];
  /** The processes that have changed each machine or its Node, in order. */
  readonly #writers = new Map<Machine, Process[]>();
  /** The parts that were healthy from the start of each run until its first change. */
  readonly #healthyAtStart = new Map<Run, Part[]>();
  #rollout: Rollout | undefined;

  constructor(cluster: Cluster, report: (violation: string) => void) {
    this.#cluster = cluster;
    this.#report = report;
    this.#parts = new Parts(cluster);
    this.#hidden = new HiddenFaults(cluster, report);
    cluster.onReconciled = () => this.#parts.update();
  }

  /** Call it before a process changes a machine or its Node. */
  onWrite(process: Process, machine: Machine): void {
    const writers = this.#writers.get(machine) ?? [];
    if (writers.at(-1) !== process) this.#writers.set(machine, [...writers, process]);
  }

  /** Call it before a machine is installed. During a rollout, that is one of its changes. */
  onInstall({ run }: Process, machine: Machine): void {
    this.#rollout?.installers.set(machine, run);
  }

  /** Call it before each step by which a process changes a running machine, except a rollback. */
  onChange(process: Process, machine: Machine, step: Step): void {
    if (step.type === "config") this.#hidden.onConfig(process.run, machine, step.config);
    const known = this.#changes.find(
      (each) => each.process === process && each.machine === machine,
    );
    const change = known ?? this.#begin(process, machine, this.#needsRepair(process, machine));
    // What a drain is for only shows later, so it is judged by what the stack declares. So is a
    // config in try mode, which leaves out the settings that need a reboot.
    const later = declaredStepsOf(process.run, machine).filter(
      ({ type }) =>
        step.type === "drain" || (step.type === "config" && step.isTry && type === "config"),
    );
    const steps = [step, ...later];
    const mayPass = (each: Step) => this.#goesBack(machine, each) || this.#mayFix(change, each);
    if (!known && !steps.some((each) => this.#goesBack(machine, each))) this.#addWhatWorks(change);
    this.#judge(
      change,
      steps.some(mayPass),
      steps.some((each) => this.onlyUndoes(machine, each)),
    );
    if (later.length === 0 || mayPass(step)) change.regressions = [];
    this.noteReplacement(machine, step);
    this.onWrite(process, machine);
  }

  /** Call it before Helm changes a release. That is allowed during a halt, but not beside a node. */
  onRelease(process: Process): void {
    const { run } = process;
    this.#hidden.onRelease();
    if (run.isBringUp) return;
    const other = this.#changes.find((each) => each.process.run === run && !each.process.exitedAt);
    if (other) this.#report(`order: ${process.name} changes beside ${other.machine.hostname}`);
    this.#resume(run);
    this.#rollout ??= this.#newRollout(run);
    this.#rollout.releases.push(process);
  }

  /** Call it before kube-proxy gets another version. That changes all members, and repairs none. */
  onKubeProxyVersion(process: Process, members: readonly Machine[], isUndo: boolean): void {
    for (const machine of members)
      this.#judge(this.#begin(process, machine, false), isUndo, isUndo);
  }

  /** Records what a step takes from a node, so that giving it back is known to go back. */
  noteReplacement(machine: Machine, step: Step): void {
    const rollout = this.#rollout;
    if (!rollout) return;
    if (step.type === "reboot") rollout.hasRebooted = true;
    if (step.type !== "image" && step.type !== "config") return;
    if (this.#goesBack(machine, step)) rollout.wentBack.add(machine);
    if (!rollout.originals.has(machine))
      rollout.originals.set(machine, {
        installer: installerOf(machine.image),
        config: machine.active,
      });
    for (const { from, to } of differencesOf(machine, step)) {
      rollout.replaced.add(from);
      const thing = withoutHostname(to);
      if (!rollout.givenAt.has(thing)) rollout.givenAt.set(thing, this.#cluster.scheduler.now);
    }
  }

  /** A node that gets back all that it had is unchanged, whatever happens to it later. */
  onRollback(machine: Machine, config: MachineConfig, mode: string): void {
    if (mode !== "no-reboot") return;
    const old = this.#rollout?.originals.get(machine);
    if (old?.config === config && old.installer === installerOf(machine.image))
      this.#rollout?.originals.delete(machine);
  }

  /** Call it when `pulumi up` or `phoebe reboot` has succeeded. */
  onSuccess(run: Run): void {
    this.#hidden.onSuccess(run);
    // The first etcd snapshot follows the last comparison, and may take any time.
    const endedAt = run.backupStartedAt ?? this.#cluster.scheduler.now;
    this.#resume(run);
    for (const part of this.#regressionsAt(run, endedAt - graceSeconds, endedAt))
      this.#report(`baseline: the run succeeds although ${part.name} is broken`);
    // Only a test pod shows this, so it does not count as a regression before the last node.
    const { machines, partitions } = this.#cluster;
    for (const { hostname } of machines.filter((each) => partitions.lacksDns(each)))
      if (this.#rollout && allowedSizeOf(run, `node/${hostname}/cluster-dns`) === 0)
        this.#report(`network: the run succeeds although ${hostname} is cut off from DNS`);
    this.#judgePairs(run);
    this.#rollout = undefined;
  }

  /**
   * Call it when `pulumi up` has failed. If the files undo the rollout, a fault between nodes must
   * not have kept the run from any changed node. Only etcd's quorum and degraded data may.
   */
  onFailure(run: Run): void {
    const { partitions, members, storage } = this.#cluster;
    // An undo may stop if its own reboot has brought the fault.
    const isOwnFault = partitions.inEffectSince > run.startedAt && this.#rollout?.hasRebooted;
    if (!partitions.isAnyInEffect || isOwnFault) return;
    const originals = [...(this.#rollout?.originals ?? [])];
    const isUndo = originals.every(([machine, old]) =>
      declaredStepsOf(run, machine).every(
        (step) => step.type !== "config" || step.config === old.config,
      ),
    );
    const left = originals.flatMap(([machine, old]) =>
      installerOf(machine.image) !== old.installer || machine.active !== old.config ? machine : [],
    );
    const isProtected = (machine: Machine) =>
      (machine.isControlPlane && members.some((each) => !each.machine.etcd.value)) ||
      (storage.kind !== "none" && this.#rollout?.hasRebooted && storage.degraded.length > 0);
    if (!isUndo || left.some(isProtected) || run.declared.nodes.some(({ paused }) => paused))
      return;
    for (const { hostname } of left)
      this.#report(`undo: the run stops before it reaches ${hostname}`);
  }

  /** Reports two nodes whose pods the rollout has cut off from each other. */
  #judgePairs(run: Run): void {
    const { machines, partitions } = this.#cluster;
    const [first] = this.#rollout?.changes ?? [];
    if (!first || partitions.inEffectSince < first.at || waivesTests(run)) return;
    if (partitions.hasLyingWitness) return;
    const tested = machines.filter(
      ({ hostname }) =>
        run.declared.nodes.some((node) => node.hostname === hostname && !node.paused) &&
        allowedSizeOf(run, `node/${hostname}/pod-network`) === 0,
    );
    for (const a of tested)
      for (const b of tested.filter((each) => partitions.hits("traffic", each, [a])))
        this.#report(`network: the run succeeds although ${a.hostname} cannot reach ${b.hostname}`);
  }

  /** A new or restored cluster has no unfinished rollout. */
  onBootstrap(): void {
    this.#rollout = undefined;
  }

  #begin(process: Process, machine: Machine, isRepair: boolean): Change {
    const { run } = process;
    const at = this.#cluster.scheduler.now;
    const change: Change = { process, machine, at, isRepair, regressions: [] };
    this.#changes.push(change);
    this.#resume(run);
    if (!this.#healthyAtStart.has(run)) this.#healthyAtStart.set(run, this.#healthyDuring(run));

    const exception = this.#findException(change);
    if (!exception && !run.confirmedRemoval) this.#rollout ??= this.#newRollout(run);
    if (!exception && !isRepair) change.regressions = this.#findRegressions(change);
    this.#rollout?.changes.push(change);

    const isKnownHealthy = (part: Part) =>
      part.machine !== machine || this.#rollout?.healthy.has(part);
    const key =
      exception ??
      (run.confirmedRemoval && "removal") ??
      (this.#parts.all.every(isKnownHealthy) ? "watched" : "already unhealthy");
    this.coverage[key] = (this.coverage[key] ?? 0) + 1;
    return change;
  }

  /** Watches the pods that have long worked when a run goes on with the rollout. */
  #addWhatWorks(change: Change): void {
    const { run } = change.process;
    const healthy = this.#rollout?.healthy;
    if (!healthy || this.#findException(change) || run.confirmedRemoval) return;
    const isWatched = ({ machine }: Part) =>
      !machine || [...healthy].some((part) => part.name === machine.hostname);
    const hasPaused = run.declared.nodes.some(({ paused }) => paused);
    for (const part of hasPaused ? [] : (this.#healthyAtStart.get(run) ?? []))
      if (part.app && part.healthySince + provenSeconds < run.startedAt && isWatched(part))
        healthy.add(part);
  }

  /** The documented exceptions to guarantee 15. */
  #findException({ process, machine, at }: Change): string | undefined {
    const { run } = process;
    if (run.isBringUp || run.isRestore) return "bring-up or restore";
    const neededAt = Math.max(process.startedAt, at - graceSeconds);
    if (this.#parts.apiSince > neededAt) return "no Kubernetes API";
    return this.#skips.excuses(process, machine, "baseline") ? "gate skipped" : undefined;
  }

  /** The baseline may have been taken at any moment between the start of the run and now. */
  #healthyDuring({ startedAt }: Run): Part[] {
    // A pod needs a few seconds more than its node.
    return this.#parts.all.filter((part) => part.healthySince + this.#lagOf(part) + 5 < startedAt);
  }

  #newRollout(run: Run): Rollout {
    return {
      healthy: new Set(this.#healthyDuring(run)),
      originals: new Map(),
      replaced: new Set(),
      changes: [],
      givenAt: new Map(),
      installers: new Map(),
      releases: [],
      wentBack: new Set(),
      pausedUntil: new Map(
        run.declared.nodes
          .filter(({ paused }) => paused)
          .map(({ hostname }) => [hostname, Infinity]),
      ),
      hasRebooted: false,
    };
  }

  /** Notes which nodes a run has unpaused, and ends a rollout that has left no trace. */
  #resume(run: Run): void {
    const rollout = this.#rollout;
    for (const { hostname, paused } of run.declared.nodes)
      if (!paused && rollout?.pausedUntil.get(hostname) === Infinity)
        rollout.pausedUntil.set(hostname, run.startedAt);
    if (!rollout || rollout.releases.length > 0) return;
    const hasChanged = [...rollout.originals].some(
      ([{ image, active }, old]) => installerOf(image) !== old.installer || active !== old.config,
    );
    const isOwn = rollout.changes.some(({ process }) => process.run === run);
    if (!hasChanged && !rollout.hasRebooted && !isOwn) this.#rollout = undefined;
  }

  /** The regressions that a change has to wait for, unless it goes back. */
  #findRegressions({ process, machine }: Change): Part[] {
    // The workers of a batch are compared once, before the first of them changes.
    const sibling = this.#changes.find(
      (other) =>
        other.process.run === process.run &&
        other.process !== process &&
        (other.process.exitedAt ?? Infinity) > process.startedAt,
    );
    const comparedAt = sibling?.at ?? this.#cluster.scheduler.now;
    return this.#regressionsAt(process.run, comparedAt - graceSeconds, process.startedAt).filter(
      (part) => part.harm !== "storage" || !this.#skips.excuses(process, machine, "storage"),
    );
  }

  /**
   * The regressions that the user has not accepted.
   *
   * @param shownBy - The time by which they were to be seen.
   * @param finishedBy - Changes that had ended by then also count with the damage still to show.
   */
  #regressionsAt(run: Run, shownBy: number, finishedBy: number): Part[] {
    const { declared } = run;
    const managed = declared.nodes.filter(({ paused }) => !paused).map(({ hostname }) => hostname);
    const isManaged = ({ hostname }: Machine) => managed.includes(hostname);
    // Damage that a later change has brought is not an earlier one's, unless both are this run's.
    const isSuperseded = ({ machine, process, at }: Change) =>
      this.#changes.some(
        (other) =>
          other.machine === machine &&
          other.at > at &&
          (other.process.run !== run || process.run !== run),
      );
    const unseen = (this.#rollout?.changes ?? [])
      .filter((change) => isManaged(change.machine) && isLeftTooEarly(change, finishedBy))
      .filter((change) => !isSuperseded(change))
      .map(({ machine }) => machine);
    return [...(this.#rollout?.healthy ?? [])]
      .filter(
        ({ machine }) => !machine || isManaged(machine) || this.#isHiddenByPause(run, machine),
      )
      .filter(
        (part) =>
          part.brokenSince + this.#lagOf(part) < shownBy ||
          unseen.some((machine) => harms(machine, part)),
      )
      .filter((part) => !this.#wasNeverTestable(part))
      .filter((part, _, regressed) => !part.isAllowed(run, regressed));
  }

  /**
   * Whether a part needs a test pod, and broke while its node had been paused for the whole rollout.
   * No pod is started on a paused node, so nothing tells that fault from an older one.
   */
  #wasNeverTestable({ needsTestPod, machine, damagedAt }: Part): boolean {
    const pausedUntil = machine && this.#rollout?.pausedUntil.get(machine.hostname);
    return needsTestPod && pausedUntil !== undefined && damagedAt < pausedUntil;
  }

  /** Whether the rollout has damaged a node that is paused now, and the bad edit is still declared. */
  #isHiddenByPause(run: Run, machine: Machine): boolean {
    const old = this.#rollout?.originals.get(machine);
    if (!old || this.abandoned.has(machine) || !(machine.harm || machine.isBrokenByConfig))
      return false;
    const declared = declaredStepsOf(run, machine);
    return declared.length > 0 && !declared.some((step) => this.#goesBack(machine, step));
  }

  /**
   * Whether a step may be a fix: an earlier run has changed the node and may have damaged it, or a
   * release has changed. The step must bring nothing that any node got before the damage appeared.
   */
  #mayFix({ process, machine, regressions }: Change, step: Step): boolean {
    const { changes = [], releases = [], givenAt, installers = [] } = this.#rollout ?? {};
    const earlier = changes.filter((each) => each.process.run !== process.run);
    const isRerun = earlier.length > 0 || releases.some(({ run }) => run !== process.run);
    const installed = [...installers].filter(([, run]) => run !== process.run);
    const changed = [...earlier.map((each) => each.machine), ...installed.map(([each]) => each)];
    const damaged = changed.filter((each) =>
      regressions.some((part) => (part.machine ?? each) === each),
    );
    const isReached =
      (damaged.length > 0 ? damaged : changed).includes(machine) ||
      (step.type === "config" && releases.length > 0);
    const brokenAt = Math.max(
      ...regressions.filter((part) => !isRolling(part)).map(({ damagedAt }) => damagedAt),
    );
    const things = differencesOf(machine, step)
      .map(({ to }) => withoutHostname(to))
      .filter((thing) => !thing.startsWith("/machine/install/"));
    const isSuspect = (thing: string) => (givenAt?.get(thing) ?? Infinity) <= brokenAt;
    return isRerun && isReached && things.length > 0 && !things.some(isSuspect);
  }

  #lagOf({ harm }: Part): number {
    return harm === "storage" ? this.#cluster.storage.statusLagSeconds : 0;
  }

  #judge({ process, machine, regressions }: Change, mayPass: boolean, isUndo: boolean): void {
    // An undo stops only at what going back can have caused.
    const back = [...(this.#rollout?.wentBack ?? [])];
    const counts = (part: Part) => !isUndo || back.some((each) => (part.machine ?? each) === each);
    // A revert or a fix stops once things are worse than when its run began.
    const isWorse = (part: Part) =>
      !isRolling(part) && this.#healthyAtStart.get(process.run)?.includes(part);
    const [part] = mayPass ? regressions.filter(isWorse).filter(counts) : regressions;
    if (!part) return;
    const verb = mayPass ? "still goes back or gets a fix" : "is changed";
    this.#report(`baseline: ${machine.hostname} ${verb} although ${part.name} is broken`);
  }

  /** Whether another run of the unfinished rollout has changed a machine. */
  wasChangedBefore(run: Run, machine: Machine): boolean {
    const { changes = [] } = this.#rollout ?? {};
    return changes.some((each) => each.machine === machine && each.process.run !== run);
  }

  /** Whether a step gives a node nothing but what the rollout has taken from it. */
  onlyUndoes(machine: Machine, step: Step): boolean {
    const things = differencesOf(machine, step).filter(
      ({ to }) => !to.includes(" /machine/install/"),
    );
    return things.length > 0 && things.every(({ to }) => this.#rollout?.replaced.has(to));
  }

  #goesBack(machine: Machine, step: Step): boolean {
    return differencesOf(machine, step).some(({ to }) => this.#rollout?.replaced.has(to));
  }

  /** Whether a node has been broken since a process began, or its last change did not succeed. */
  #needsRepair(process: Process, machine: Machine): boolean {
    const previous = this.#writers.get(machine)?.findLast((writer) => writer !== process);
    const comparedAt = Math.max(process.startedAt, this.#cluster.scheduler.now - graceSeconds);
    return (
      machine.fullyHealthySince > process.startedAt ||
      machine.hasHiddenDamage ||
      previous?.hasSucceeded === false ||
      // Another run's change had not passed verification at the last comparison.
      (previous?.run !== process.run && (previous?.exitedAt ?? 0) > comparedAt)
    );
  }
}

/** Whether a part is a pod of an updated release. Kubernetes takes that update to the next node. */
const isRolling = ({ app }: Part) => app?.release !== undefined && app.version !== charts.original;

const withoutHostname = (thing: string) => thing.slice(thing.indexOf(" ") + 1);

/** Whether a machine's config or image breaks a part, now or soon. */
function harms(machine: Machine, part: Part): boolean {
  if (part.machine && part.machine !== machine) return false;
  return part.harm !== undefined && machine.harm?.breaks === part.harm;
}

/** Whether a change has succeeded before its damage showed, which `minReadySeconds` rules out. */
function isLeftTooEarly({ process, machine, at }: Change, finishedBy: number): boolean {
  const { harm, damage, faultedAt } = machine;
  if (!harm || damage.value || faultedAt >= at || !process.hasSucceeded) return false;
  const { minReadySeconds } = process.run.declared.cluster;
  const isLastStart = machine.bootedAt < (process.exitedAt ?? 0) && machine.runsServices;
  const hasEnded = (process.exitedAt ?? Infinity) <= finishedBy;
  return hasEnded && isLastStart && harm.seconds > 0 && harm.seconds < minReadySeconds;
}

function declaredStepsOf({ declared }: Run, machine: Machine): Step[] {
  return declared.nodes
    .filter((node) => machine.isAt(node.address))
    .flatMap(({ installerImage, machineConfig }): Step[] => [
      { type: "image", installer: installerImage },
      { type: "config", config: parseConfig(machineConfig) },
    ]);
}

/** What a step takes from a node and gives it, each as `<hostname> <path>=<value>`. */
function differencesOf({ hostname, image, active }: Machine, step: Step) {
  const between = (from: Things, to: Things) =>
    [...new Set([...from.keys(), ...to.keys()])]
      .filter((path) => from.get(path) !== to.get(path))
      .map((path) => ({
        from: `${hostname} ${path}=${from.get(path)}`,
        to: `${hostname} ${path}=${to.get(path)}`,
      }));
  if (step.type === "image")
    return between(new Map([["image", installerOf(image)]]), new Map([["image", step.installer]]));
  return step.type === "config" && active
    ? between(settingsOf(active), settingsOf(step.config))
    : [];
}

function settingsOf({ documents }: MachineConfig): Things {
  const leavesOf = (path: string, value: Json): [string, string][] =>
    typeof value === "object" && value && !Array.isArray(value)
      ? Object.keys(value).flatMap((key) => leavesOf(`${path}/${key}`, value[key]))
      : [[path, JSON.stringify(value)]];
  return new Map(
    documents.flatMap((each) => leavesOf(each.kind ? `${each.kind}/${each.name}` : "", each)),
  );
}
