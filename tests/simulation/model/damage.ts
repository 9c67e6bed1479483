/**
 * The oracle's rules for guarantee 15. They follow the damage that a bad config or image does to a
 * machine some time after it has started, and know nothing of phoebe's baseline.
 */
import type { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";
import type { Process, Run } from "./process.ts";

/** Damage this recent is no violation: it may have followed phoebe's last comparison. */
const graceSeconds = 8;

/** The change by which a machine that was sound got its harmful config or image. */
interface Cause {
  readonly process: Process;
  readonly at: number;
  /** What the stack declared for each machine at that time. */
  readonly declared: ReadonlyMap<string, string>;
}

/** Reports a rollout that goes on, or succeeds, after it has damaged a machine. */
export class Damage {
  readonly #cluster: Cluster;
  readonly #report: (violation: string) => void;
  readonly #causes = new Map<Machine, Cause>();
  readonly #changedBy = new Map<Machine, Process>();

  constructor(cluster: Cluster, report: (violation: string) => void) {
    this.#cluster = cluster;
    this.#report = report;
  }

  /**
   * Call it before a process changes a running machine.
   *
   * @param machine - Undefined for a Kubernetes upgrade.
   */
  onChange(process: Process, machine: Machine | undefined): void {
    // The comparison comes before a node's first change, and not between its changes.
    if (machine && this.#changedBy.get(machine) === process) return;
    const { now } = this.#cluster.scheduler;
    const isHealthy = !machine || (now - machine.fullyHealthySince > 60 && !machine.harm);
    for (const [damaged, cause] of isHealthy ? this.#damaged(process.run) : []) {
      if (this.#shouldHaveStopped(process, machine, damaged, cause)) {
        const subject = machine?.hostname ?? "the control plane";
        this.#report(`baseline: ${subject} is changed although ${describe(damaged)}`);
      }
    }
    if (!machine) {
      for (const member of this.#cluster.members) this.#changedBy.set(member.machine, process);
      return;
    }

    this.#changedBy.set(machine, process);
    if (machine.harm) return;
    this.#causes.delete(machine);
    if (this.#isClusterSound(process))
      this.#causes.set(machine, { process, at: now, declared: declarationsOf(process.run) });
  }

  /** Call it when `pulumi up` or `phoebe reboot` has succeeded. */
  onSuccess(run: Run): void {
    // The first etcd snapshot follows the last comparison, and may take any time.
    const endedAt = run.backupStartedAt ?? this.#cluster.scheduler.now;
    for (const [machine, cause] of this.#damaged(run)) {
      if (this.#showsSince(machine) < endedAt - graceSeconds || this.#showsInTime(machine, cause))
        this.#report(`baseline: the run succeeds although ${describe(machine)}`);
    }
    // Whatever shows later is no longer this rollout's.
    this.#causes.clear();
  }

  /** A new or restored cluster has no unfinished rollout. */
  onBootstrap(): void {
    this.#causes.clear();
  }

  isTracked(machine: Machine): boolean {
    return this.#causes.has(machine);
  }

  #shouldHaveStopped(
    process: Process,
    machine: Machine | undefined,
    damaged: Machine,
    cause: Cause,
  ) {
    const { run } = process;
    if (machine && cause.process.run === run && isSameBatch(run, machine, damaged)) return false;
    // Two operators change workers without a lease.
    if (cause.process !== process && (cause.process.exitedAt ?? Infinity) > process.startedAt)
      return false;
    // The user has edited a node that was changed before, which may be a revert or a fix.
    const hostnames = machine ? [machine.hostname] : [...cause.declared.keys()];
    const isEdited = hostnames.some(
      (name) => declarationsOf(run).get(name) !== cause.declared.get(name),
    );
    // The same goes for a node that a run with other files has changed since.
    const last = machine && this.#changedBy.get(machine);
    if (
      last &&
      declarationsOf(last.run).get(machine.hostname) !==
        declarationsOf(run).get(machine.hostname) &&
      (last.exitedAt ?? Infinity) > cause.at
    )
      return false;
    const affected = machine ? [machine] : this.#cluster.members.map((member) => member.machine);
    if (isEdited && affected.every((each) => this.#changedBy.has(each))) return false;
    return (
      this.#showsInTime(damaged, cause) ||
      this.#showsSince(damaged) < process.startedAt - graceSeconds
    );
  }

  /** The machines whose damage phoebe has caused, can see, and has not been told to accept. */
  #damaged({ declared, overrides }: Run): [Machine, Cause][] {
    const { scheduler, storage } = this.#cluster;
    const isExcused =
      overrides.acceptRegressions?.length ||
      overrides.skipGates.some((skip) => skip.startsWith("baseline:"));
    return [...this.#causes].filter(([machine, { at }]) => {
      const { harm, hostname } = machine;
      const isManaged = declared.nodes.some((node) => node.hostname === hostname && !node.paused);
      if (!harm || !isManaged || isExcused || machine.faultedAt >= at) return false;
      // Nothing ties degraded storage to a node, so an hour later it counts as an earlier fault.
      if (
        harm.breaks === "storage" &&
        overrides.skipGates.some((skip) => skip.startsWith("storage:"))
      )
        return false;
      return harm.breaks !== "storage" || (storage.kind !== "none" && scheduler.now - at < 3600);
    });
  }

  /** Whether the damage is certain to show within `minReadySeconds`. */
  #showsInTime({ harm, damage }: Machine, { process }: Cause): boolean {
    const isHeld = harm?.breaks === damage.value || process.exitedAt !== undefined;
    return (
      isHeld &&
      !!harm &&
      harm.seconds > 0 &&
      harm.seconds < process.run.declared.cluster.minReadySeconds
    );
  }

  #showsSince({ damagedSince, harm }: Machine): number {
    return damagedSince + (harm?.breaks === "storage" ? this.#cluster.storage.statusLagSeconds : 0);
  }

  /** Damage can hide behind an earlier fault, and nothing is compared without the API. */
  #isClusterSound({ run }: Process): boolean {
    const { machines, faults, scheduler, nodes } = this.#cluster;
    const isSound = (machine: Machine) =>
      !nodes.has(machine.hostname) ||
      (machine.faults.size === 0 &&
        !machine.isBrokenByConfig &&
        scheduler.now - machine.faultedAt > 3600 &&
        (!machine.harm || this.#causes.has(machine)));
    return !run.isBringUp && !run.isRestore && faults.size === 0 && machines.every(isSound);
  }
}

const describe = ({ hostname, harm }: Machine) => `the ${harm?.breaks} of ${hostname} broke`;

const declarationsOf = ({ declared }: Run) =>
  new Map(declared.nodes.map((node) => [node.hostname, node.machineConfig]));

function isSameBatch({ declared }: Run, ...machines: Machine[]): boolean {
  const workers = declared.nodes.filter(({ role }) => role === "worker");
  const batches = machines.map(({ hostname }) =>
    Math.floor(
      workers.findIndex((node) => node.hostname === hostname) / declared.maxUnavailableWorkers,
    ),
  );
  return batches.every((batch) => batch >= 0 && batch === batches[0]);
}
