/**
 * Simulated Longhorn or Ceph storage: one volume with a replica on every node's second disk, and
 * the volumes that a test adds.
 */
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
  /** The replicas of detached Longhorn volumes. Their objects outlive a wipe of their disks. */
  detached: { volume: string; machine: Machine; path: string; diskId: string }[] = [];
  readonly persistentVolumes: Json[] = [];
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

  /** Adds a detached Longhorn volume, with a replica on each machine's EPHEMERAL partition. */
  addDetached(volume: string, machines: readonly Machine[]): void {
    for (const machine of machines) {
      const path = `/var/lib/longhorn/replicas/${volume}-${machine.hostname}`;
      machine.volumePaths.push(path);
      this.detached.push({ volume, machine, path, diskId: systemDiskOf(machine) });
    }
  }

  /** Adds a local PersistentVolume, which the claim `app/<name>` has bound. */
  addLocal(name: string, machine: Machine, path = `/var/openebs/local/${name}`): void {
    machine.volumePaths.push(path);
    const matchExpressions = [
      { key: "kubernetes.io/hostname", operator: "In", values: [machine.hostname] },
    ];
    const nodeAffinity = { required: { nodeSelectorTerms: [{ matchExpressions }] } };
    const spec = { local: { path }, claimRef: { namespace: "app", name }, nodeAffinity };
    this.persistentVolumes.push({ metadata: { name: `pvc-${name}` }, spec });
  }

  /** The directory of a machine's replica of the volume that all nodes share, if it has one. */
  sharedPathsOn(machine: Machine): string[] {
    const hasOne = this.kind === "longhorn" && this.#holders.includes(machine);
    return hasOne && machine.hasDataDisk ? [sharedPathOf(machine)] : [];
  }

  reconcile(): void {
    if (this.kind === "none") return;
    const { machines, nodes, faults } = this.#cluster;
    this.#refreshCephStatus();

    for (const machine of machines) {
      const isIntact =
        machine.hasDataDisk &&
        !machine.faults.has("replicaFailed") &&
        machine.damage.value !== "storage";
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
    const detached = [...new Set(this.detached.map(({ volume }) => volume))];
    switch (plural) {
      case "cephclusters":
        return [this.#cephCluster()];
      case "volumes":
        return [
          volume("shared", isDegraded || hasError ? "degraded" : "healthy"),
          ...detached.map((name) => volume(name, "unknown")),
        ];
      case "engines": {
        const rebuilds = this.degraded.some((m) => m.isHealthy && !m.isDrained && !m.faults.size);
        // Longhorn marks a rebuilding replica as write-only (WO).
        const status = { replicaModeMap: { replica: rebuilds ? "WO" : "RW" } };
        return [resource("shared-e", { spec: { volumeName: "shared" }, status })];
      }
      case "replicas":
        return [
          ...this.#holders.map((machine) =>
            replica(
              { volume: "shared", machine, path: sharedPathOf(machine), diskId: machine.hostname },
              machine.replicaSynced.value,
            ),
          ),
          ...this.detached.map((each) => replica(each, true)),
        ];
      case "nodes":
        return this.#cluster.machines
          .filter(({ hostname }) => this.#cluster.nodes.has(hostname))
          .map(longhornNode);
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
  return resource(name, { spec: {}, status: { robustness } });
}

const sharedPathOf = ({ hostname }: Machine) => `/var/mnt/media/replicas/shared-${hostname}`;

/** Longhorn gives a disk a new UUID when it finds it empty. */
const systemDiskOf = ({ hostname, erasures }: Machine) => `${hostname}-system-${erasures}`;

function longhornNode(machine: Machine): Json {
  const conditions = [{ type: "Ready", status: machine.reportedReady.value ? "True" : "False" }];
  const diskStatus = {
    system: { diskUUID: systemDiskOf(machine), conditions },
    media: { diskUUID: machine.hostname, conditions },
  };
  return resource(machine.hostname, { spec: {}, status: { diskStatus } });
}

function replica(
  { volume, machine, path, diskId }: Storage["detached"][number],
  isHealthy: boolean,
): Json {
  const time = "2001-01-01T00:00:00Z";
  const [diskPath, dataDirectoryName] = path.split("/replicas/");
  const place = { nodeID: machine.hostname, diskID: diskId, diskPath, dataDirectoryName };
  const spec = { volumeName: volume, ...place, healthyAt: time, failedAt: isHealthy ? "" : time };
  return resource(`${volume}-${machine.hostname}`, { spec });
}
