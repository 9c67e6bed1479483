/** Simulated Longhorn or Ceph storage: one volume with a replica on every node. */
import type { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";
import type { Json } from "./machine-config.ts";

/** The storage system of a simulated cluster. */
export type StorageKind = "none" | "longhorn" | "ceph";

/** Formats seconds since the Unix epoch as RFC 3339. */
export const timestamp = (seconds: number) => new Date(seconds * 1000).toISOString();

/** Simulates replica health, and the custom resources that report it. */
export class Storage {
  readonly kind: StorageKind;
  /** Holds the only replica of a second Longhorn volume. */
  lastReplicaOn: Machine | undefined;
  /** The longest time that a replica takes to catch up. */
  rebuildSeconds = 90;
  /** When the fault `storageError` was injected. */
  faultedAt = 0;

  readonly #cluster: Cluster;
  #state = { isDegraded: false, hasError: false };
  #cephStatus = { ...this.#state, checkedAt: 0 };

  constructor(cluster: Cluster, kind: StorageKind) {
    this.#cluster = cluster;
    this.kind = kind;
  }

  get apiGroups(): string[] {
    return { none: [], longhorn: ["longhorn.io"], ceph: ["ceph.rook.io"] }[this.kind];
  }

  /** How old a reported status can be. Rook asks Ceph once a minute. */
  get statusLagSeconds(): number {
    return this.kind === "ceph" ? 60 : 0;
  }

  /** The machines whose replicas are missing or behind. */
  get degraded(): Machine[] {
    return this.#holders.filter(({ replicaSynced }) => !replicaSynced.value);
  }

  /** The machines with a replica. A new node gets its replica without degrading the volume. */
  #holders: Machine[] = [];

  reconcile(): void {
    if (this.kind === "none") return;
    const { machines, nodes, faults } = this.#cluster;
    this.#refreshCephStatus();

    for (const machine of machines) {
      const isIntact = machine.hasDataDisk && !machine.faults.has("replicaFailed");
      const serves = isIntact && machine.stage === "running" && !machine.isDrained;
      machine.replicaSynced.follow(serves, serves ? this.rebuildSeconds : 0);
    }
    const holds = (machine: Machine) =>
      nodes.has(machine.hostname) &&
      (machine.replicaSynced.value || this.#holders.includes(machine));
    this.#holders = machines.filter(holds);
    this.#state = { isDegraded: this.degraded.length > 0, hasError: faults.has("storageError") };
  }

  #refreshCephStatus(): void {
    const checkedAt = Math.floor(this.#cluster.scheduler.now / 60) * 60;
    if (checkedAt > this.#cephStatus.checkedAt) this.#cephStatus = { ...this.#state, checkedAt };
  }

  /** The custom resources of a kind. */
  list(plural: string): Json[] {
    const { isDegraded, hasError } = this.#state;
    const single = this.lastReplicaOn ? [this.lastReplicaOn] : [];
    switch (plural) {
      case "cephclusters":
        return [this.#cephCluster()];
      case "volumes":
        return [
          volume("shared", isDegraded || hasError ? "degraded" : "healthy"),
          ...single.map(() => volume("single", "healthy")),
        ];
      case "engines": {
        const rebuilds = this.degraded.some((m) => m.isHealthy && !m.isDrained && !m.faults.size);
        // Longhorn marks a rebuilding replica as write-only (WO).
        const status = { replicaModeMap: { replica: rebuilds ? "WO" : "RW" } };
        return [resource("shared-e", { spec: { volumeName: "shared" }, status })];
      }
      case "replicas":
        return [
          ...this.#holders.map((holder) => replica("shared", holder, holder.replicaSynced.value)),
          ...single.map((holder) => replica("single", holder, true)),
        ];
      case "settings":
        return [resource("node-drain-policy", { value: "allow-if-replica-is-stopped" })];
      default:
        return [];
    }
  }

  #cephCluster(): Json {
    this.#refreshCephStatus();
    const { isDegraded, hasError, checkedAt } = this.#cephStatus;
    const details = {
      ...(isDegraded && { PG_DEGRADED: { severity: "HEALTH_WARN", message: "Degraded data" } }),
      ...(hasError && { PG_DAMAGED: { severity: "HEALTH_ERR", message: "Possible data damage" } }),
    };
    const health = hasError ? "HEALTH_ERR" : isDegraded ? "HEALTH_WARN" : "HEALTH_OK";
    const ceph = { health, details, lastChecked: timestamp(checkedAt) };
    return resource("rook-ceph", { spec: {}, status: { ceph } });
  }
}

function resource(name: string, content: object): Json {
  return { metadata: { name, namespace: "storage" }, ...content };
}

function volume(name: string, robustness: string): Json {
  return resource(name, { spec: {}, status: { state: "attached", robustness } });
}

function replica(volumeName: string, { hostname }: Machine, isHealthy: boolean): Json {
  const time = "2001-01-01T00:00:00Z";
  const spec = { volumeName, nodeID: hostname, healthyAt: time, failedAt: isHealthy ? "" : time };
  return resource(`${volumeName}-${hostname}`, { spec });
}
