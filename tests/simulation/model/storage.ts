/**
 * Simulated Longhorn or Ceph storage: one volume with a replica on every node's second disk, and
 * the volumes that a test adds.
 */
import { memoize } from "../../../lib/util/memoize.ts";
import type { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";
import type { Json } from "./machine-config.ts";
import type { App } from "./pod.ts";

/** The storage system of a simulated cluster. */
export type StorageKind = "none" | "longhorn" | "ceph";

/** Formats seconds since the Unix epoch as RFC 3339. */
export const timestamp = memoize((seconds: number) => new Date(seconds * 1000).toISOString());

/** How many placement groups are both degraded and undersized while one OSD is down. */
export const pgsPerOsd = 33;

/** Simulates replica health, and the custom resources that report it. */
export class Storage {
  readonly kind: StorageKind;
  /** The replicas of detached Longhorn volumes. Their objects outlive a wipe of their disks. */
  detached: { volume: string; machine: Machine; path: string; diskId: string }[] = [];
  readonly persistentVolumes: Json[] = [];
  /** The longest time that a replica takes to catch up. */
  rebuildSeconds = 90;
  /** Whether a machine's replica fails, for example with the Talos that the machine runs. */
  failsOn: (machine: Machine) => boolean = () => false;
  /** When the fault `storageError` was injected. */
  faultedAt = 0;
  /** The placement groups of a Ceph pool that wants more replicas than there are nodes. */
  undersized = { objects: 0, degradedPgs: 0, pgs: 0 };
  /**
   * How many replicas each of these Longhorn volumes lacks for want of space. It has one on every
   * node, and its claim is `apps/<name>`.
   */
  readonly unschedulable = new Map<string, number>();
  /** Longhorn's setting `node-drain-policy`. Its default is `block-if-contains-last-replica`. */
  drainPolicy = "allow-if-replica-is-stopped";
  /** How long Longhorn takes to move a last replica off a cordoned node, if its policy says so. */
  evictionSeconds = 60;
  /** The spec of Ceph's only pool. Each node stands for a host with several OSDs. */
  pool: Json = { replicated: { size: 3 } };
  /** Whether Ceph also has a pool that Rook does not know, with all copies of some data on a host. */
  hasHiddenPool = false;
  /** When Rook stops refreshing Ceph's status. */
  rookStopsAt = Infinity;
  /** The databases whose replicas are Ready, but receive nothing from their primary. */
  readonly notStreaming = new Set<string>();
  /** Rook's `managePodBudgets`. */
  managesBudgets = true;
  /** How long Ceph's placement groups stay unclean after a recovery. No health check shows that. */
  backfillSeconds = 0;

  /** The host whose OSD Rook lets stay down, and when the placement groups will be clean. */
  #draining: { machine: Machine; cleanAt: number } | undefined;
  readonly #cordonedAt = new Map<Machine, number>();
  /** The boot in which each machine's pod was evicted. The pod returns with the next boot. */
  readonly evictedInBoot = new Map<Machine, number>();
  readonly #cluster: Cluster;
  /** `syncedAt` has the time at which each degraded replica catches up, which may be `Infinity`. */
  #state = { syncedAt: [] as number[], hasError: false };
  #cephStatus = { ...this.#state, checkedAt: 0 };

  constructor(cluster: Cluster, kind: StorageKind) {
    this.#cluster = cluster;
    this.kind = kind;
  }

  get apiGroups(): string[] {
    return [
      ...{ none: [], longhorn: ["longhorn.io"], ceph: ["ceph.rook.io"] }[this.kind],
      ...(this.databases.length > 0 ? ["postgresql.cnpg.io"] : []),
    ];
  }

  /** The CloudNativePG clusters. */
  get databases(): App[] {
    return this.#cluster.workloads.added.filter(({ kind }) => kind === "Cluster");
  }

  /**
   * Adds a CloudNativePG cluster with one instance on each of these nodes. Removing its budget is
   * `enablePDB: false`.
   */
  addDatabase(name: string, on: readonly string[]): App {
    const labels = { "cnpg.io/cluster": name, "cnpg.io/instanceRole": "replica" };
    const primary = { ...labels, "cnpg.io/instanceRole": "primary" };
    return this.#cluster.workloads.add("Cluster", name, {
      replicas: on.length,
      on,
      pinnedBy: "volume",
      startSeconds: 60,
      labels,
      leader: { index: 0, labels: primary },
      budget: { name: `${name}-primary`, selector: primary, minAvailable: 1 },
    });
  }

  /** Whether a budget of Longhorn or Rook refuses the eviction of its pod on a machine. */
  blocksDrainOf(machine: Machine): boolean {
    if (!this.#holders.includes(machine) || machine.isDrained) return false;
    if (this.kind === "ceph") return this.#isRookDraining && this.#draining?.machine !== machine;
    // Longhorn deletes an instance manager's budget only while the node is cordoned.
    if (!this.#cordonedAt.has(machine)) return true;
    return this.drainPolicy.startsWith("block-") && this.#lastReplicasOn(machine).length > 0;
  }

  get #isRookDraining(): boolean {
    return this.managesBudgets && this.#cluster.scheduler.now < (this.#draining?.cleanAt ?? 0);
  }

  #lastReplicasOn(machine: Machine) {
    return this.detached.filter(({ volume }) =>
      this.detached.every((other) => other.volume !== volume || other.machine === machine),
    );
  }

  /**
   * The PodDisruptionBudgets, as in Rook's `reconcilePDBsForOSDs` and Longhorn's
   * `syncInstanceManagerPDB`.
   */
  budgets(): Json[] {
    if (this.kind === "ceph" && this.managesBudgets && !this.#isRookDraining) {
      const matchExpressions = [{ key: "app", operator: "In", values: ["rook-ceph-osd"] }];
      const { length } = this.#holders;
      const status = { disruptionsAllowed: 1, currentHealthy: length, desiredHealthy: length - 1 };
      return [resource("rook-ceph-osd", { spec: { selector: { matchExpressions } }, status })];
    }
    return this.#holders
      .filter((machine) => this.blocksDrainOf(machine))
      .map((machine) => {
        const prefix = this.kind === "ceph" ? "rook-ceph-osd-host" : "instance-manager";
        const currentHealthy = Number(this.#serves(machine));
        return resource(`${prefix}-${machine.hostname}`, {
          spec: { selector: { matchLabels: this.#labelsOn(machine) } },
          status: { disruptionsAllowed: 0, currentHealthy, desiredHealthy: 1 },
        });
      });
  }

  #labelsOn({ hostname }: Machine): Json {
    return this.kind === "ceph"
      ? { "topology-location-host": hostname }
      : { "longhorn.io/component": "instance-manager", "longhorn.io/node": hostname };
  }

  /** Once an OSD is down, Rook protects all other hosts until every placement group is clean. */
  #reconcileRook(): void {
    const { now } = this.#cluster.scheduler;
    const current = this.#isRookDraining ? this.#draining : undefined;
    const down = this.#holders.filter((machine) => !this.#serves(machine));
    const machine = down.find((each) => each === current?.machine) ?? down[0] ?? current?.machine;
    const isDegraded = this.degraded.length > 0 || this.undersized.pgs > 0;
    const cleanAt = isDegraded
      ? Infinity
      : Math.min(current?.cleanAt ?? now, now + this.backfillSeconds);
    this.#draining = machine && { machine, cleanAt };
  }

  /** Follows the cordons, and moves last replicas away if the drain policy says so. */
  #reconcileLonghorn(machine: Machine): void {
    const { scheduler, nodes, reconcile } = this.#cluster;
    if (!nodes.get(machine.hostname).spec.unschedulable) {
      this.#cordonedAt.delete(machine);
      return;
    }
    const evicts = this.drainPolicy === "block-for-eviction-if-contains-last-replica";
    const since = this.#cordonedAt.get(machine);
    if (since === undefined) {
      this.#cordonedAt.set(machine, scheduler.now);
      if (evicts) scheduler.after(this.evictionSeconds, reconcile);
    } else if (evicts && scheduler.now >= since + this.evictionSeconds) {
      const target = this.#holders.find((other) => !this.#cordonedAt.has(other)) ?? machine;
      for (const last of this.#lastReplicasOn(machine)) {
        this.detached.splice(this.detached.indexOf(last), 1);
        machine.volumePaths.splice(machine.volumePaths.indexOf(last.path), 1);
        this.addDetached(last.volume, [target]);
      }
    }
  }

  /** The name of a machine's OSD, if Ceph may have no other copy of some of its data. */
  irreplaceableOsdOn(machine: Machine): string | undefined {
    const { failureDomain, replicated } = this.pool;
    const isSpread = failureDomain !== "osd" && replicated.size > 1 && this.#holders.length > 1;
    const hasOsd = this.kind === "ceph" && this.#holders.includes(machine);
    return hasOsd && (!isSpread || this.hasHiddenPool)
      ? `osd.${this.#cluster.machines.indexOf(machine)}`
      : undefined;
  }

  /** What the primary of a database answers at `/pg/status`. */
  databaseStatus(name: string): Json {
    const { workloads } = this.#cluster;
    const app = this.databases.find((each) => each.name === name) as App;
    const count = this.notStreaming.has(name) ? 0 : Math.max(0, workloads.readyCountOf(app) - 1);
    const replicationInfo = Array.from({ length: count }, (_, index) => ({
      applicationName: `${name}-${index + 2}`,
      state: "streaming",
    }));
    return { replicationInfo };
  }

  /** How old a reported status can be. Rook asks Ceph once a minute. */
  get statusLagSeconds(): number {
    return this.kind === "ceph" ? 60 : 0;
  }

  /** The machines whose replicas are missing or behind. */
  get degraded(): Machine[] {
    return this.#holders.filter(({ replicaSynced }) => !replicaSynced.value);
  }

  /** Whether a machine's replica has been catching up since before this time. */
  isRebuildingSince({ replicaSynced }: Machine, time: number): boolean {
    return replicaSynced.changesAt !== Infinity && replicaSynced.followsSince < time;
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

  /** Adds a local PersistentVolume, which the claim `<namespace>/<name>` has bound. */
  addLocal(
    name: string,
    machine: Machine,
    path = `/var/openebs/local/${name}`,
    namespace = "app",
  ): void {
    machine.volumePaths.push(path);
    const matchExpressions = [
      { key: "kubernetes.io/hostname", operator: "In", values: [machine.hostname] },
    ];
    const nodeAffinity = { required: { nodeSelectorTerms: [{ matchExpressions }] } };
    const spec = { local: { path }, claimRef: { namespace, name }, nodeAffinity };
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
      const serves = this.#serves(machine);
      machine.replicaSynced.follow(serves, serves ? this.rebuildSeconds : 0);
    }
    const holds = (machine: Machine) =>
      nodes.has(machine.hostname) &&
      (machine.replicaSynced.value || this.#holders.includes(machine));
    this.#holders = machines.filter(holds);
    const syncedAt = this.degraded.map(({ replicaSynced }) => replicaSynced.changesAt);
    this.#state = { syncedAt, hasError: faults.has("storageError") };
    if (this.kind === "ceph") this.#reconcileRook();
    else for (const machine of this.#holders) this.#reconcileLonghorn(machine);
  }

  /** Whether a machine's replica runs, although it may be behind. */
  #serves(machine: Machine): boolean {
    const hasFailed = machine.faults.has("replicaFailed") || machine.damage.value === "storage";
    const isIntact = machine.hasDataDisk && !hasFailed && !this.failsOn(machine);
    return isIntact && machine.stage === "running" && !machine.isDrained;
  }

  /** The pods of Ceph's OSDs, or of Longhorn's instance managers. */
  get pods(): Json[] {
    const [name, app, kind] =
      this.kind === "ceph"
        ? ["osd", "rook-ceph-osd", "ReplicaSet"]
        : ["instance-manager", "longhorn", "InstanceManager"];
    const running = this.#holders.filter((each) => this.evictedInBoot.get(each) !== each.boots);
    return running.map((machine) => ({
      metadata: {
        name: `${name}-${machine.hostname}`,
        namespace: "storage",
        labels: {
          app,
          ...this.#labelsOn(machine),
          ...(this.kind === "ceph" && {
            "ceph-osd-id": String(this.#cluster.machines.indexOf(machine)),
          }),
        },
        ownerReferences: [{ kind, name, controller: true }],
      },
      spec: {
        nodeName: machine.hostname,
        ...(this.kind === "ceph" && {
          nodeSelector: { "kubernetes.io/hostname": machine.hostname },
        }),
        containers: [],
      },
      status: { conditions: [{ type: "Ready", status: this.#serves(machine) ? "True" : "False" }] },
    }));
  }

  #refreshCephStatus(): void {
    const checkedAt = Math.floor(this.#cluster.scheduler.now / 60) * 60;
    if (checkedAt >= this.rookStopsAt) return;
    if (checkedAt > this.#cephStatus.checkedAt) this.#cephStatus = { ...this.#state, checkedAt };
  }

  /** The custom resources of a kind. */
  list(plural: string): Json[] {
    const detached = [...new Set(this.detached.map(({ volume }) => volume))];
    const attached = ["shared", ...this.unschedulable.keys()];
    switch (plural) {
      case "cephclusters":
        return [this.#cephCluster()];
      case "cephblockpools":
        return [resource("blocks", { spec: this.pool })];
      case "clusters":
        return this.databases.map((app) => this.#database(app));
      case "volumes":
        return [
          ...attached.map((name) => this.#attachedVolume(name)),
          ...detached.map((name) => {
            const numberOfReplicas = this.detached.filter(({ volume }) => volume === name).length;
            return resource(name, {
              spec: { numberOfReplicas },
              status: { robustness: "unknown" },
            });
          }),
        ];
      case "engines":
        return attached.map((name) => this.#engine(name));
      case "replicas":
        return [
          ...attached.flatMap((volume) =>
            this.#holders.map((machine) =>
              replica(
                { volume, machine, path: sharedPathOf(machine, volume), diskId: machine.hostname },
                machine.replicaSynced.value,
              ),
            ),
          ),
          ...this.detached.map((each) => replica(each, true)),
        ];
      case "nodes":
        return this.#cluster.machines
          .filter(({ hostname }) => this.#cluster.nodes.has(hostname))
          .map(longhornNode);
      case "settings":
        return [resource("node-drain-policy", { value: this.drainPolicy })];
      default:
        return [];
    }
  }

  #database(app: App): Json {
    return {
      metadata: { name: app.name, namespace: "apps" },
      spec: { instances: app.replicas, enablePDB: app.budget !== undefined },
      status: {
        readyInstances: this.#cluster.workloads.readyCountOf(app),
        currentPrimary: `${app.name}-1`,
        targetPrimary: `${app.name}-1`,
      },
    };
  }

  #attachedVolume(name: string): Json {
    const { syncedAt, hasError } = this.#state;
    const lacking = this.unschedulable.get(name) ?? 0;
    const failure = { type: "Scheduled", status: "False", message: "insufficient storage" };
    return resource(name, {
      spec: { numberOfReplicas: this.#holders.length + lacking + Number(hasError) },
      status: {
        robustness: lacking > 0 || syncedAt.length > 0 || hasError ? "degraded" : "healthy",
        actualSize: 500 * 2 ** 30,
        ...(lacking > 0 && {
          conditions: [failure],
          kubernetesStatus: { namespace: "apps", pvcName: name },
        }),
      },
    });
  }

  /** Longhorn marks a rebuilding replica as write-only (WO), and drops a failed one. */
  #engine(volumeName: string): Json {
    const status: Json = { replicaModeMap: {}, rebuildStatus: {} };
    for (const { hostname, replicaSynced } of this.#holders) {
      const name = `${volumeName}-${hostname}`;
      if (replicaSynced.value) status.replicaModeMap[name] = "RW";
      else if (replicaSynced.changesAt !== Infinity) {
        const left = this.#shareLeft(replicaSynced.changesAt, this.#cluster.scheduler.now);
        status.replicaModeMap[name] = "WO";
        status.rebuildStatus[name] = { isRebuilding: true, progress: Math.floor(100 * (1 - left)) };
      }
    }
    return resource(`${volumeName}-e`, { spec: { volumeName }, status });
  }

  /** The share of a replica's data that is still to be copied. */
  #shareLeft(syncedAt: number, now: number): number {
    return Math.min(1, Math.max(0.001, (syncedAt - now) / this.rebuildSeconds));
  }

  /** The summary of the check `PG_DEGRADED`, in which a rebuild adds to the lasting counts. */
  #describeDegradedPgs(): string | undefined {
    const { syncedAt, checkedAt } = this.#cephStatus;
    let { objects, degradedPgs, pgs } = this.undersized;
    for (const time of syncedAt) {
      const left = this.#shareLeft(time, checkedAt);
      objects += Math.ceil(left * 20_000);
      degradedPgs += Math.ceil(left * pgsPerOsd);
      // An OSD that is back is in its placement groups again, although it is behind.
      if (time === Infinity) pgs += pgsPerOsd;
    }
    // Ceph counts copies. Each object of the undersized pool should have three.
    const total = 180_000 + 3 * this.undersized.objects;
    const share = ((100 * objects) / total).toFixed(3);
    const countOf = (count: number, state: string) =>
      count > 0 && `${count} ${count === 1 ? "pg" : "pgs"} ${state}`;
    const parts = [
      objects > 0 && `${objects}/${total} objects degraded (${share}%)`,
      countOf(degradedPgs, "degraded"),
      countOf(pgs, "undersized"),
    ].filter(Boolean);
    return parts.length > 0 ? `Degraded data redundancy: ${parts.join(", ")}` : undefined;
  }

  #cephCluster(): Json {
    this.#refreshCephStatus();
    const { hasError, checkedAt, syncedAt } = this.#cephStatus;
    const message = this.#describeDegradedPgs();
    const details = {
      ...(message && { PG_DEGRADED: { severity: "HEALTH_WARN", message } }),
      ...(this.hasHiddenPool &&
        syncedAt.includes(Infinity) && {
          PG_AVAILABILITY: {
            severity: "HEALTH_WARN",
            message: "Reduced data availability: 8 pgs stale",
          },
        }),
      ...(hasError && { PG_DAMAGED: { severity: "HEALTH_ERR", message: "Possible data damage" } }),
    };
    const health = hasError ? "HEALTH_ERR" : message ? "HEALTH_WARN" : "HEALTH_OK";
    const ceph = { health, details, lastChecked: timestamp(checkedAt) };
    return resource("rook-ceph", { spec: {}, status: { ceph } });
  }
}

function resource(name: string, content: object): Json {
  return { metadata: { name, namespace: "storage" }, ...content };
}

const sharedPathOf = ({ hostname }: Machine, volume = "shared") =>
  `/var/mnt/media/replicas/${volume}-${hostname}`;

/** Longhorn gives a disk a new UUID when it finds it empty. */
const systemDiskOf = ({ hostname, erasures }: Machine) => `${hostname}-system-${erasures}`;

function longhornNode(machine: Machine): Json {
  const conditions = [{ type: "Ready", status: machine.reportedReady.value ? "True" : "False" }];
  const diskStatus = {
    system: { diskUUID: systemDiskOf(machine), conditions },
    media: { diskUUID: machine.hostname, conditions },
  };
  const disks = {
    system: { path: "/var/lib/longhorn", allowScheduling: true },
    media: { path: "/var/mnt/media", allowScheduling: true },
  };
  const spec = { allowScheduling: true, disks };
  return resource(machine.hostname, { spec, status: { diskStatus } });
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
