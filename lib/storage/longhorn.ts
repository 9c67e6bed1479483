import { abbreviate } from "../util/strings.ts";
import { type Copy, type DataSource, type KnownData, pathOf } from "./data.ts";
import type { ListResources, StorageObject } from "./objects.ts";
import type {
  DrainBlocker,
  Refusal,
  StorageBudget,
  StorageProblem,
  StorageSystem,
} from "./system.ts";

interface Volume extends StorageObject {
  readonly spec?: {
    readonly numberOfReplicas?: number;
    readonly dataLocality?: string;
    /** `enabled` and `disabled` override the setting `replica-soft-anti-affinity`. */
    readonly replicaSoftAntiAffinity?: string;
    /** A `sharded` volume is erasure-coded: it has shards instead of replicas. */
    readonly dataLayout?: {
      readonly type?: string;
      readonly dataChunks?: number;
      readonly parityChunks?: number;
    };
  };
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
    /** The running replicas. One that has no mode yet is waiting for its rebuild. */
    readonly currentReplicaAddressMap?: Record<string, string>;
    readonly purgeStatus?: Record<string, { isPurging?: boolean; progress?: number }>;
  };
}

interface Shard {
  /** A shard group has the name of its volume. */
  readonly spec: { readonly shardGroupName: string; readonly nodeID?: string };
  readonly status?: {
    /** "replacing" is a shard that is being rebuilt, or is waiting for its turn. */
    readonly state?: string;
    readonly rebuildProgress?: number;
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
  readonly spec?: {
    readonly allowScheduling?: boolean;
    readonly disks?: Record<string, { readonly path: string; readonly allowScheduling?: boolean }>;
  };
  readonly status?: {
    readonly diskStatus?: Record<
      string,
      {
        readonly diskUUID?: string;
        readonly conditions?: { type: string; status: string }[] | null;
      }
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
    const shards = await listShards(list, volumes);
    // Longhorn calls a volume healthy while its new shard is waiting for a rebuild.
    const isHealthy = (volume: Volume) =>
      volume.status?.robustness === "healthy" && !shardsOf(volume, shards).some(isReplacing);
    const degraded = volumes.filter(
      (volume) =>
        /^(degraded|healthy)$/.test(volume.status?.robustness ?? "") && !isHealthy(volume),
    );
    const faulted = volumes.filter(({ status }) => status?.robustness === "faulted");

    const problems =
      degraded.length > 0
        ? describeDegraded(
            degraded,
            { engines: await list<Engine>("engines"), shards },
            (await readSettings(list)).replenishmentWaitSeconds,
          )
        : [];
    if (faulted.length > 0)
      problems.push({
        type: "VolumesAvailable",
        reason: "Faulted",
        count: faulted.length,
        message: `no healthy replica of ${namesOf(faulted)}`,
        waitPolicy: "no-wait",
      });
    // `unknown` lists the volumes that may have a problem without being named in `problems`. A
    // detached volume reports no health, and rebuilding or faulted volumes have no entry of their
    // own. A detached volume delays no reboot: nothing writes to it, so no replica falls behind.
    const unknown = volumes.filter((volume) => !isHealthy(volume));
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

  async listCopies({ list }) {
    const [volumes, replicas] = await Promise.all([
      list<Volume>("volumes"),
      list<Replica>("replicas"),
    ]);
    const shards = await listShards(list, volumes);
    const byVolume = Map.groupBy(replicas, ({ spec }) => spec.volumeName);
    return volumes.map((volume) => ({
      name: `the ${isErasureCoded(volume) ? "shards" : "replicas"} of ${volumeName(volume)}`,
      copies: [
        ...(byVolume.get(volume.metadata.name) ?? []).map(({ spec }) => ({
          nodeName: spec.nodeID,
          works: Boolean(spec.healthyAt) && !spec.failedAt,
        })),
        ...shardsOf(volume, shards).map(({ spec, status }) => ({
          nodeName: spec.nodeID,
          works: status?.state === "normal",
        })),
      ],
    }));
  },

  async findDrainBlockers(list, nodeName, { kind }) {
    return kind === "no-room" ? [] : findBlockingVolumes(list, nodeName);
  },
};

/** The drain policy under which a node may go down with a last replica that nothing uses. */
const allowIfStopped = "allow-if-replica-is-stopped";
const setPolicy = (policy: string) => `set Longhorn's node-drain-policy to ${policy}`;
const evictsReplicas = (policy: string) => policy.startsWith("block-for-eviction");

/** @see https://longhorn.io/docs/latest/references/settings/ */
async function readSettings(list: ListResources) {
  const settings = await list<{ value: string }>("settings");
  const read = (name: string) => settings.find(({ metadata }) => metadata.name === name)?.value;
  const seconds = Number(read("replica-replenishment-wait-interval"));
  return {
    drainPolicy: read("node-drain-policy") ?? "block-if-contains-last-replica",
    /** How long Longhorn waits for a failed replica to return, before it builds a new one. */
    replenishmentWaitSeconds: Number.isNaN(seconds) ? 600 : seconds,
    /** Whether a node may have several replicas of one volume. */
    allowsSameNode: read("replica-soft-anti-affinity") === "true",
  };
}

/** Lists the volumes for which Longhorn would never release a node, grouped by their remedy. */
async function findBlockingVolumes(list: ListResources, nodeName: string): Promise<DrainBlocker[]> {
  const { drainPolicy: policy, allowsSameNode } = await readSettings(list);
  if (policy === "always-allow") return [];
  const [volumes, replicas, nodes] = await Promise.all([
    list<Volume>("volumes"),
    list<Replica>("replicas"),
    evictsReplicas(policy) ? list<LonghornNode>("nodes") : [],
  ]);
  const allowStopped = setPolicy(allowIfStopped);

  const remedyFor = (volume: Volume): string | undefined => {
    if (policy === allowIfStopped) return adviseForAttached(policy);
    if (volume.status?.robustness === "faulted")
      return `A faulted volume cannot move, so salvage or delete it, or ${allowStopped}.`;
    // Even the policies that evict replicas wait forever for a strict-local volume:
    // https://github.com/longhorn/longhorn/issues/8753
    if (volume.spec?.dataLocality === "strict-local")
      return `A strict-local replica cannot move, so ${allowStopped}.`;
    if (!evictsReplicas(policy))
      return volume.status?.currentNodeID ? adviseForAttached(policy) : adviceForDetached;
    return canEvict(volume, nodeName, { replicas, nodes, allowsSameNode })
      ? undefined
      : adviseWithoutSpareNode(isOnlyOn(volume, replicas, nodeName));
  };

  // The drain stops a replica that only this node's pods use. Whether Longhorn releases the node
  // before such a pod starts elsewhere is a race, which `explainBudget` explains if it is lost.
  const mayStop = ({ status }: Volume) =>
    policy === allowIfStopped && status?.currentNodeID === nodeName;
  const held = volumes
    .filter((volume) => keepsBudget(policy, volume, replicas, nodeName))
    .filter((volume) => !mayGainReplica(volume) && !mayStop(volume));
  return [...Map.groupBy(held, remedyFor)].flatMap(([remedy, some]) => {
    const isLast = some.every((volume) => isOnlyOn(volume, replicas, nodeName));
    const fact = `it holds ${isLast ? "the last" : "a"} replica of ${namesOf(some)}`;
    return remedy ? { fact, remedy } : [];
  });
}

/**
 * The advice for the last replica of an attached volume. The policy alone does not help, because an
 * evicted pod starts on another node, and so starts that replica again.
 */
const adviseForAttached = (policy: string) =>
  "Add a replica, or stop the pod that uses it" +
  `${policy === allowIfStopped ? "" : ` and ${setPolicy(allowIfStopped)}`}.`;

/** Longhorn builds a replica only while its volume is attached. */
const adviceForDetached = `Attach the volume and add a replica, or ${setPolicy(allowIfStopped)}.`;

function adviseWithoutSpareNode(isLastReplica: boolean): string {
  const otherwise = isLastReplica
    ? `stop any pod that uses the volume and ${setPolicy(allowIfStopped)}`
    : setPolicy("block-for-eviction-if-contains-last-replica");
  return `No other node can take that replica. Give Longhorn another node, or ${otherwise}.`;
}

/**
 * Whether Longhorn keeps a cordoned node's budget for a volume's replica there. See
 * `canDeleteInstanceManagerPDB` in longhorn-manager's controller/instance_manager_controller.go.
 */
function keepsBudget(policy: string, volume: Volume, all: readonly Replica[], nodeName: string) {
  if (policy === "always-allow") return false;
  if (policy === "block-for-eviction")
    return replicasOf(volume, all).some(({ spec }) => spec.nodeID === nodeName);
  if (policy === allowIfStopped && !volume.status?.currentNodeID) return false;
  return isOnlyOn(volume, all, nodeName);
}

/**
 * Whether a volume has a used replica on this node, and no healthy replica elsewhere. A failed
 * replica counts as used, because Longhorn can salvage it.
 */
function isOnlyOn(volume: Volume, all: readonly Replica[], nodeName: string): boolean {
  const replicas = replicasOf(volume, all);
  return (
    replicas.some(({ spec }) => spec.nodeID === nodeName && (spec.healthyAt || spec.failedAt)) &&
    !replicas.some(({ spec }) => spec.nodeID !== nodeName && spec.healthyAt && !spec.failedAt)
  );
}

/**
 * Whether Longhorn may be able to evict a volume's replica from a node: the volume has enough other
 * replicas, or another node may take a new one. Free space, tags and zones are not considered.
 */
function canEvict(
  volume: Volume,
  nodeName: string,
  cluster: {
    readonly replicas: readonly Replica[];
    readonly nodes: readonly (LonghornNode & StorageObject)[];
    readonly allowsSameNode: boolean;
  },
): boolean {
  const { numberOfReplicas = 1, replicaSoftAntiAffinity: ofVolume } = volume.spec ?? {};
  const holders = replicasOf(volume, cluster.replicas).flatMap(({ spec }) =>
    spec.nodeID && spec.nodeID !== nodeName && !spec.failedAt ? spec.nodeID : [],
  );
  const mayShare = ofVolume === "enabled" || (ofVolume !== "disabled" && cluster.allowsSameNode);
  const mayTakeIt = ({ metadata: { name }, spec }: LonghornNode & StorageObject) =>
    name !== nodeName &&
    (mayShare || !holders.includes(name)) &&
    spec?.allowScheduling &&
    Object.values(spec.disks ?? {}).some((disk) => disk.allowScheduling);
  return holders.length >= numberOfReplicas || cluster.nodes.some(mayTakeIt);
}

const replicasOf = ({ metadata }: Volume, replicas: readonly Replica[]) =>
  replicas.filter(({ spec }) => spec.volumeName === metadata.name);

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
  const [settings, volumes, replicas] = await Promise.all([
    readSettings(list),
    list<Volume>("volumes"),
    list<Replica>("replicas"),
  ]);
  const policy = settings.drainPolicy;
  const attached = volumes.filter(({ status }) => status?.currentNodeID === nodeName);
  const movesAll = policy === "block-for-eviction";
  const held = volumes.filter((volume) => keepsBudget(policy, volume, replicas, nodeName));
  const reasons = [
    held.length > 0 && `holds ${movesAll ? "a" : "the last"} replica of ${namesOf(held)}`,
    attached.length > 0 && `has ${namesOf(attached)} attached`,
  ].filter(Boolean);
  const isMoving = evictsReplicas(policy) && held.length > 0;
  const advice =
    policy === allowIfStopped && held.length > 0
      ? adviseForAttached(policy)
      : "Detach the node's volumes, and make room for its replicas on another node.";
  return {
    fact: `${nodeName} still ${reasons.join(" and ") || "has a protected instance manager"}`,
    remedy:
      `${advice} To see what Longhorn waits for, ` +
      `run kubectl -n ${namespace} logs -l app=longhorn-manager --tail=-1 | grep PDB.`,
    delaySeconds: isMoving ? Infinity : 0,
  };
}

/** What the degraded volumes are made of. */
interface Parts {
  readonly engines: readonly Engine[];
  readonly shards: readonly Shard[];
}

function describeDegraded(
  degraded: readonly Volume[],
  parts: Parts,
  replenishmentWaitSeconds: number,
): StorageProblem[] {
  // Longhorn rebuilds a few volumes at a time, and the others wait their turn. A failed shard's
  // wait counts as its rebuild, because no budget would protect the volume's other shards.
  const isAnyRebuilding = degraded.some((volume) => rebuildOf(volume, parts));
  const healing = degraded.filter(
    (volume) =>
      rebuildOf(volume, parts) ||
      ((isAnyRebuilding || isErasureCoded(volume)) && !schedulingFailureOf(volume)),
  );
  const stuck = degraded
    .filter((volume) => !healing.includes(volume))
    .map(
      (volume): StorageProblem => ({
        type: "VolumeReplicated",
        part: volumeName(volume),
        count: missingCopies(volume, parts),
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

  const bytesLeft = (stage: keyof Rebuild) =>
    healing.reduce((sum, volume) => {
      const size = Math.max(1, Number(volume.status?.actualSize ?? 0));
      return sum + (size * (100 - (rebuildOf(volume, parts)?.[stage] ?? 0))) / 100;
    }, 0);
  const count = healing.length === 1 ? "1 volume is" : `${healing.length} volumes are`;
  return [
    {
      type: "RebuildsFinished",
      reason: "Rebuilding",
      count: healing.length,
      message: `${count} rebuilding, ${Math.ceil(bytesLeft("copied") / 2 ** 30)} GiB left`,
      remaining: bytesLeft("purged") + bytesLeft("copied"),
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

const isErasureCoded = ({ spec }: Volume) => spec?.dataLayout?.type === "sharded";

/** Lists all shards. It asks only if a volume has any, because an older Longhorn lacks the CRD. */
const listShards = async (list: ListResources, volumes: readonly Volume[]) =>
  volumes.some(isErasureCoded) ? list<Shard>("shards") : [];

const shardsOf = ({ metadata }: Volume, shards: readonly Shard[]) =>
  shards.filter(({ spec }) => spec.shardGroupName === metadata.name);

const isReplacing = ({ status }: Shard) => status?.state === "replacing";

/** Counts the replicas or shards that a degraded volume lacks, which is at least one. */
function missingCopies(volume: Volume, { engines, shards }: Parts): number {
  const { numberOfReplicas = 0, dataLayout } = volume.spec ?? {};
  if (isErasureCoded(volume)) {
    const working = shardsOf(volume, shards).filter(({ status }) => status?.state === "normal");
    const wanted = (dataLayout?.dataChunks ?? 0) + (dataLayout?.parityChunks ?? 0);
    return Math.max(1, wanted - working.length);
  }
  const modes = Object.values(engineOf(volume, engines)?.status?.replicaModeMap ?? {});
  return Math.max(1, numberOfReplicas - modes.filter((mode) => mode === "RW").length);
}

/** The two stages of a rebuild, in percent. Longhorn first purges the volume's snapshots. */
interface Rebuild {
  readonly purged: number;
  readonly copied: number;
}

/** Returns the progress of a volume's rebuild. Undefined if none has begun. */
function rebuildOf(volume: Volume, { engines, shards }: Parts): Rebuild | undefined {
  const replacing = shardsOf(volume, shards).filter(isReplacing);
  if (replacing.length > 0) {
    const sum = replacing.reduce((all, { status }) => all + (status?.rebuildProgress ?? 0), 0);
    return { purged: 100, copied: sum / replacing.length };
  }
  const status = engineOf(volume, engines)?.status;
  const modes = status?.replicaModeMap ?? {};
  if (Object.values(modes).includes("WO")) {
    const copy = Object.values(status?.rebuildStatus ?? {}).find((each) => each.isRebuilding);
    return { purged: 100, copied: copy?.progress ?? 0 };
  }
  // A recurring job also purges snapshots, so a purge counts only while a replica waits for it.
  const isAwaited = Object.keys(status?.currentReplicaAddressMap ?? {}).some(
    (name) => !modes[name],
  );
  const purges = Object.values(status?.purgeStatus ?? {}).filter(({ isPurging }) => isPurging);
  if (!isAwaited || purges.length === 0) return undefined;
  return { purged: Math.min(...purges.map(({ progress = 0 }) => progress)), copied: 0 };
}

/** Names a volume by its PersistentVolumeClaim, if it has one. */
function volumeName({ metadata, status }: Volume): string {
  const { namespace, pvcName } = status?.kubernetesStatus ?? {};
  return pvcName ? `${namespace}/${pvcName}` : metadata.name;
}

const namesOf = (volumes: readonly Volume[]) => abbreviate(volumes.map(volumeName));

/** Implements `StorageSystem.readData`. */
async function readData({ list, hostnameOf }: DataSource): Promise<KnownData> {
  const [volumes, replicas, nodes] = await Promise.all([
    list<Volume>("volumes"),
    list<Replica>("replicas"),
    list<LonghornNode>("nodes"),
  ]);
  const readyDisks = nodes
    .flatMap(({ status }) => Object.values(status?.diskStatus ?? {}))
    .filter(({ conditions }) =>
      conditions?.some(({ type, status }) => type === "Ready" && status === "True"),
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
  const shards = await listShards(list, volumes);
  return {
    volumes: volumes.flatMap((volume): KnownData["volumes"] => {
      const { name } = volume.metadata;
      const description = `the Longhorn volume ${volumeName(volume)}`;
      // No shard is a copy of another, and phoebe does not judge whether the others would suffice.
      if (isErasureCoded(volume)) {
        const nodeNames = new Set(shardsOf(volume, shards).map(({ spec }) => spec.nodeID));
        return [...nodeNames].flatMap((nodeName) =>
          nodeName
            ? {
                hostname: hostnameOf(nodeName),
                name,
                description: `a shard of ${description}`,
                replication: { copies: [], needed: 1 },
              }
            : [],
        );
      }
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
