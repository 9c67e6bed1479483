import { abbreviate } from "../util/strings.ts";
import { type Copy, type DataSource, type KnownData, pathOf } from "./data.ts";
import type { ListResources, StorageObject } from "./objects.ts";
import type { Refusal, StorageBudget, StorageProblem, StorageSystem } from "./system.ts";

interface Volume extends StorageObject {
  readonly spec?: { readonly numberOfReplicas?: number; readonly dataLocality?: string };
  readonly status?: {
    readonly robustness?: string;
    /** The node that it is attached to, if any. */
    readonly currentNodeID?: string;
    readonly actualSize?: number;
    readonly conditions?: readonly { type: string; status: string; message?: string }[];
    readonly kubernetesStatus?: { readonly namespace?: string; readonly pvcName?: string };
  };
}

interface Engine {
  readonly spec: { readonly volumeName: string };
  readonly status?: {
    /** "WO" is a replica that is being rebuilt. */
    readonly replicaModeMap?: Record<string, string>;
    readonly rebuildStatus?: Record<string, { isRebuilding?: boolean; progress?: number }>;
  };
}

interface Replica {
  readonly metadata: { readonly deletionTimestamp?: string };
  readonly spec: {
    readonly volumeName: string;
    readonly nodeID?: string;
    readonly diskID?: string;
    readonly diskPath?: string;
    readonly dataDirectoryName?: string;
    /** `v2` keeps replicas on block devices. */
    readonly dataEngine?: string;
    readonly healthyAt?: string;
    readonly failedAt?: string;
  };
}

interface LonghornNode {
  readonly spec?: { readonly disks?: Record<string, { readonly path: string }> };
  readonly status?: {
    readonly diskStatus?: Record<
      string,
      { readonly diskUUID?: string; readonly conditions?: { type: string; status: string }[] }
    >;
  };
}

/** The checks for Longhorn volumes. */
export const longhorn: StorageSystem = {
  name: "Longhorn",
  group: "longhorn.io",
  version: "v1beta2",
  // A volume reports no health while it is being attached again.
  statusLagSeconds: 60,
  budgets: {
    matches: ({ spec }) =>
      spec.selector?.matchLabels?.["longhorn.io/component"] === "instance-manager",
    namespacesFrom: "settings",
    needsCordon: async () => true,
    explain: explainBudget,
  },
  csiDrivers: [/^driver\.longhorn\.io$/],
  override: {
    form: "longhorn/<namespace>/<claim>=<replicas>",
    example: "longhorn/media/library=1",
    // No override accepts a rebuild.
    pattern: /^(?!RebuildsFinished)[\w.-]+(\/[\w.-]+)?(=[1-9]\d*)?$/,
    allows:
      "Lets the run continue while this Longhorn volume is missing up to `<replicas>` replicas. " +
      "**This can lose data.** phoebe still waits for a running rebuild. If a volume has no " +
      "PersistentVolumeClaim, use the volume's name instead of `<namespace>/<claim>`. To continue " +
      "while volumes are faulted, use `longhorn/VolumesAvailable=<number of volumes>`, which " +
      "cannot be permanent",
    mayBePermanent: /^longhorn\/(?![A-Z])/,
  },
  overrideRisk: "can lose data",
  readData,

  async readHealth(list) {
    const volumes = await list<Volume>("volumes");
    const degraded = volumes.filter(({ status }) => status?.robustness === "degraded");
    const faulted = volumes.filter(({ status }) => status?.robustness === "faulted");

    const problems =
      degraded.length > 0
        ? describeDegraded(
            degraded,
            await list<Engine>("engines"),
            await readReplenishmentWait(list),
          )
        : [];
    if (faulted.length > 0)
      problems.push({
        type: "VolumesAvailable",
        reason: "Faulted",
        count: faulted.length,
        message: `no healthy replica of ${abbreviate(faulted.map(volumeName))}`,
        waitPolicy: "no-wait",
      });
    // `unknown` lists the volumes that may have a problem without being named in `problems`. A
    // detached volume reports no health, and rebuilding or faulted volumes have no entry of their
    // own.
    const unknown = volumes.filter(({ status }) => status?.robustness !== "healthy");
    return { problems, unknown: unknown.map(volumeName) };
  },

  async findCopies({ list }, { part }) {
    const [volumes, replicas] = await Promise.all([
      list<Volume>("volumes"),
      list<Replica>("replicas"),
    ]);
    const names = volumes
      .filter((volume) => volumeName(volume) === part)
      .map(({ metadata }) => metadata.name);
    return replicas
      .filter(({ spec }) => names.includes(spec.volumeName))
      .map(({ spec }) => ({ nodeName: spec.nodeID || undefined, works: !spec.failedAt }));
  },

  async findDrainBlockers(list, nodeName, { hasRoom }) {
    if (!hasRoom) return [];
    const policy = await readDrainPolicy(list);
    if (policy === "always-allow") return [];

    const last = (await findVolumesOnlyOn(list, nodeName)).filter(
      (volume) => volume.status?.robustness !== "faulted" && !mayGainReplica(volume),
    );
    // The policies that evict replicas move the data first, but wait forever for a strict-local
    // volume: https://github.com/longhorn/longhorn/issues/8753
    const local = last.filter(({ spec }) => spec?.dataLocality === "strict-local");
    const volumes = evictsReplicas(policy) ? [] : last.filter((volume) => !local.includes(volume));
    // The drain does not stop a replica that a pod on another node uses.
    const inUse = volumes.filter(
      ({ status }) => status?.currentNodeID && status.currentNodeID !== nodeName,
    );
    const allowStopped = "set Longhorn's node-drain-policy to allow-if-replica-is-stopped";
    const allowsStopped = policy === "allow-if-replica-is-stopped";
    const others = allowsStopped ? [] : volumes.filter((volume) => !inUse.includes(volume));
    const describe = (some: readonly Volume[], remedy: string) =>
      some.length > 0
        ? [
            {
              fact: `it holds the last replica of ${abbreviate(some.map(volumeName))}`,
              remedy,
            },
          ]
        : [];
    return [
      ...describe(
        allowsStopped ? [] : local,
        `A strict-local replica cannot move, so ${allowStopped}.`,
      ),
      ...describe(others, `Add a replica, or ${allowStopped}.`),
      ...describe(
        inUse,
        `Add a replica, or stop the pod that uses it${allowsStopped ? "" : ` and ${allowStopped}`}.`,
      ),
    ];
  },
};

const evictsReplicas = (policy: string) => policy.startsWith("block-for-eviction");

async function readDrainPolicy(list: ListResources): Promise<string> {
  const settings = await list<{ value: string }>("settings");
  const setting = settings.find(({ metadata }) => metadata.name === "node-drain-policy");
  return setting?.value ?? "block-if-contains-last-replica";
}

/**
 * Explains the budget of a node's instance manager. Longhorn deletes that budget once no volume is
 * attached to the cordoned node, and the drain policy is met. It logs the exact reason: see
 * `syncInstanceManagerPDB` in longhorn-manager's controller/instance_manager_controller.go.
 */
async function explainBudget(
  list: ListResources,
  { metadata: { namespace } }: StorageBudget,
  nodeName: string,
): Promise<Refusal> {
  const [policy, volumes, replicas, last] = await Promise.all([
    readDrainPolicy(list),
    list<Volume>("volumes"),
    list<Replica>("replicas"),
    findVolumesOnlyOn(list, nodeName),
  ]);
  const hasReplica = ({ metadata }: Volume) =>
    replicas.some(({ spec }) => spec.volumeName === metadata.name && spec.nodeID === nodeName);
  const attached = volumes.filter(({ status }) => status?.currentNodeID === nodeName);
  const movesAll = policy === "block-for-eviction";
  const held = movesAll ? volumes.filter(hasReplica) : last;
  const namesOf = (some: readonly Volume[]) => abbreviate(some.map(volumeName));
  const reasons = [
    held.length > 0 && `holds ${movesAll ? "a" : "the last"} replica of ${namesOf(held)}`,
    attached.length > 0 && `has ${namesOf(attached)} attached`,
  ].filter(Boolean);
  const isMoving = evictsReplicas(policy) && held.length > 0;
  return {
    fact: `${nodeName} still ${reasons.join(" and ") || "has a protected instance manager"}`,
    remedy:
      "Detach the node's volumes, and make room for its replicas on another node. To see what " +
      `Longhorn waits for, run kubectl -n ${namespace} logs -l app=longhorn-manager --tail=-1 | grep PDB.`,
    delaySeconds: isMoving ? Infinity : 0,
  };
}

/**
 * How many seconds Longhorn waits for a failed replica to return, before it builds a new one.
 *
 * @see https://longhorn.io/docs/latest/references/settings/#replica-replenishment-wait-interval
 */
async function readReplenishmentWait(list: ListResources): Promise<number> {
  const settings = await list<{ value: string }>("settings");
  const setting = settings.find(
    ({ metadata }) => metadata.name === "replica-replenishment-wait-interval",
  );
  const seconds = Number(setting?.value);
  return Number.isNaN(seconds) ? 600 : seconds;
}

function describeDegraded(
  degraded: readonly Volume[],
  engines: readonly Engine[],
  replenishmentWaitSeconds: number,
): StorageProblem[] {
  const rebuilding = engines.filter(({ status }) =>
    Object.values(status?.replicaModeMap ?? {}).includes("WO"),
  );
  // Longhorn rebuilds a few volumes at a time, and the others wait their turn.
  const healing = degraded.filter(
    (volume) =>
      engineOf(volume, rebuilding) || (rebuilding.length > 0 && !schedulingFailureOf(volume)),
  );
  const stuck = degraded
    .filter((volume) => !healing.includes(volume))
    .map(
      (volume): StorageProblem => ({
        type: "VolumeReplicated",
        part: volumeName(volume),
        count: missingReplicas(volume, engines),
        reason: schedulingFailureOf(volume) ? "Unschedulable" : "NotRebuilding",
        message: [
          `${volumeName(volume)} is degraded and not rebuilding`,
          schedulingFailureOf(volume)?.message,
        ]
          .filter(Boolean)
          .join(": "),
        waitPolicy: "until-stalled",
        delaySeconds: schedulingFailureOf(volume) ? 0 : replenishmentWaitSeconds,
      }),
    );
  if (healing.length === 0) return stuck;

  const bytes = healing.reduce((sum, volume) => sum + bytesLeft(volume, rebuilding), 0);
  const count = healing.length === 1 ? "1 volume is" : `${healing.length} volumes are`;
  return [
    {
      type: "RebuildsFinished",
      reason: "Rebuilding",
      count: healing.length,
      message: `${count} rebuilding, ${Math.ceil(bytes / 2 ** 30)} GiB left`,
      remaining: bytes,
      waitPolicy: "until-stalled",
      // Allow this long without progress: Longhorn reports whole percents, and one percent of a
      // large volume takes a while.
      delaySeconds: 1500,
      mayBeRecovering: true,
    },
    ...stuck,
  ];
}

const schedulingFailureOf = (volume: Volume) =>
  volume.status?.conditions?.find(({ type, status }) => type === "Scheduled" && status === "False");

/**
 * Whether a volume's rebuild is running or may still start. Such a volume does not block a drain
 * indefinitely, because the storage gate waits for the rebuild first.
 */
const mayGainReplica = (volume: Volume) =>
  volume.status?.robustness === "degraded" && !schedulingFailureOf(volume);

const engineOf = ({ metadata }: Volume, engines: readonly Engine[]) =>
  engines.find(({ spec }) => spec.volumeName === metadata.name);

/** Counts the replicas that a degraded volume lacks, which is at least one. */
function missingReplicas(volume: Volume, engines: readonly Engine[]): number {
  const modes = Object.values(engineOf(volume, engines)?.status?.replicaModeMap ?? {});
  const working = modes.filter((mode) => mode === "RW").length;
  return Math.max(1, (volume.spec?.numberOfReplicas ?? 0) - working);
}

function bytesLeft(volume: Volume, engines: readonly Engine[]): number {
  const engine = engineOf(volume, engines);
  const rebuild = Object.values(engine?.status?.rebuildStatus ?? {}).find(
    ({ isRebuilding }) => isRebuilding,
  );
  return (
    (Math.max(1, Number(volume.status?.actualSize ?? 0)) * (100 - (rebuild?.progress ?? 0))) / 100
  );
}

/**
 * The volumes that have data on this node and no healthy replica elsewhere. A failed replica counts
 * as data: Longhorn marks the replicas on a NotReady node as failed, and can salvage them.
 */
async function findVolumesOnlyOn(list: ListResources, nodeName: string): Promise<Volume[]> {
  const [volumes, replicas] = await Promise.all([
    list<Volume>("volumes"),
    list<Replica>("replicas"),
  ]);
  const isLocal = ({ spec }: Replica) => spec.nodeID === nodeName;
  return volumes.filter(({ metadata }) => {
    const withData = replicas.filter(
      ({ spec }) => spec.volumeName === metadata.name && spec.healthyAt,
    );
    return (
      withData.some(isLocal) &&
      withData.every((replica) => isLocal(replica) || replica.spec.failedAt)
    );
  });
}

/** Names a volume by its PersistentVolumeClaim, if it has one. */
function volumeName({ metadata, status }: Volume): string {
  const { namespace, pvcName } = status?.kubernetesStatus ?? {};
  return pvcName ? `${namespace}/${pvcName}` : metadata.name;
}

/** Implements `StorageSystem.readData`. */
async function readData({ list, hostnameOf }: DataSource): Promise<KnownData> {
  const [volumes, replicas, nodes] = await Promise.all([
    list<Volume>("volumes"),
    list<Replica>("replicas"),
    list<LonghornNode>("nodes"),
  ]);
  const readyDisks = nodes
    .flatMap(({ status }) => Object.values(status?.diskStatus ?? {}))
    .filter(({ conditions = [] }) =>
      conditions.some(({ type, status }) => type === "Ready" && status === "True"),
    )
    .flatMap(({ diskUUID }) => diskUUID ?? []);
  // Check the replica's disk too. Longhorn sets `failedAt` only while a volume is attached, so a
  // detached volume's replica looks healthy even after its disk was wiped. A wiped disk gets
  // another UUID, and so is not in `readyDisks`.
  const isHealthy = ({ metadata, spec }: Replica) =>
    spec.healthyAt &&
    !spec.failedAt &&
    !metadata.deletionTimestamp &&
    readyDisks.includes(spec.diskID ?? "");
  const placeOf = ({ spec }: Replica): Copy => ({
    hostname: hostnameOf(spec.nodeID ?? ""),
    path:
      spec.dataEngine !== "v2" && spec.diskPath && spec.dataDirectoryName
        ? pathOf(spec.diskPath, "replicas", spec.dataDirectoryName)
        : undefined,
  });

  const byVolume = Map.groupBy(replicas, ({ spec }) => spec.volumeName);
  return {
    volumes: volumes.flatMap((volume) => {
      const { name } = volume.metadata;
      const description = `the Longhorn volume ${volumeName(volume)}`;
      const all = byVolume.get(name) ?? [];
      const replication = { copies: all.filter(isHealthy).map(placeOf), needed: 1 };
      // A failed replica is still data, which Longhorn can salvage.
      return all.map((replica) => ({ ...placeOf(replica), name, description, replication }));
    }),
    disposable: nodes
      .flatMap(({ spec }) => Object.values(spec?.disks ?? {}))
      .map(({ path }) => pathOf(path, "longhorn-disk.cfg")),
  };
}
