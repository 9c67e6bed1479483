/** Faults that lie between two machines: what one of them runs cuts the other one off. */

import type { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";

/** One such fault. It lasts for as long as `cutsOff` holds. */
export interface Partition {
  /**
   * - `traffic`: no packets pass between the two machines' pods.
   * - `dns`: only their pods' lookups are lost, which the test between the two nodes does not show.
   * - `readiness`: the victim's kubelet runs, but cannot post its status.
   * - `etcd link`: the two members cannot open new connections to each other.
   * - `etcd`: the victim's member cannot take part.
   */
  readonly breaks: "traffic" | "dns" | "readiness" | "etcd link" | "etcd";
  readonly cutsOff: (cause: Machine, victim: Machine) => boolean;
  /** Whether open connections hide the fault until the victim's kubelet has restarted. */
  readonly isLate?: boolean;
}

/** The cluster's partitions, and which of them are in effect. */
export class Partitions {
  /** Whether a test forges the results of a witness, so that a run can only warn of a partition. */
  hasLyingWitness = false;
  /** The machine that runs the DNS pods. Without one, each machine has its own. */
  dnsHost: Machine | undefined;
  /** Since when a machine has been cut off. `Infinity` while none is. */
  inEffectSince = Infinity;
  readonly #cluster: Cluster;
  /** For each partition, how often each kubelet had started when it was last unaffected. */
  readonly #starts = new Map<Partition, Map<Machine, number>>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  add(partition: Partition): void {
    this.#starts.set(partition, new Map());
    this.#cluster.reconcile();
  }

  reconcile(): void {
    const { machines } = this.#cluster;
    for (const [{ cutsOff }, starts] of this.#starts)
      for (const victim of machines)
        if (!machines.some((cause) => cause !== victim && cutsOff(cause, victim)))
          starts.set(victim, victim.starts.kubelet);
    const since = Math.min(this.inEffectSince, this.#cluster.scheduler.now);
    this.inEffectSince = this.isAnyInEffect ? since : Infinity;
  }

  /** Whether one of these machines has cut the victim off. */
  hits(breaks: Partition["breaks"], victim: Machine, causes = this.#cluster.machines): boolean {
    for (const [partition, starts] of this.#starts) {
      const isHidden = partition.isLate && starts.get(victim) === victim.starts.kubelet;
      if (partition.breaks !== breaks || isHidden) continue;
      if (causes.some((cause) => cause !== victim && partition.cutsOff(cause, victim))) return true;
    }
    return false;
  }

  separates(breaks: "traffic" | "dns" | "etcd link", a: Machine, b: Machine | undefined): boolean {
    return !!b && (this.hits(breaks, a, [b]) || this.hits(breaks, b, [a]));
  }

  lacksDns(machine: Machine): boolean {
    return (["traffic", "dns"] as const).some((kind) =>
      this.separates(kind, machine, this.dnsHost),
    );
  }

  /** Whether any machine is cut off in any way. */
  get isAnyInEffect(): boolean {
    return [...this.#starts.keys()].some(({ breaks }) =>
      this.#cluster.machines.some((machine) => this.hits(breaks, machine)),
    );
  }
}
