import type { KubernetesClient } from "../clients/kubernetes/client.ts";
import type { Claim, Pod } from "../clients/kubernetes/types.ts";
import { RetryableError } from "../util/errors.ts";
import type { DataSource, KnownData } from "./data.ts";
import { type ListResources, qualifiedName, type StorageObject } from "./objects.ts";
import type {
  DrainBlocker,
  DrainPlan,
  Refusal,
  StorageBudget,
  StorageProblem,
  StorageSystem,
} from "./system.ts";

/** The label whose value is the name of a pod's or a claim's PostgreSQL cluster. */
const clusterLabel = "cnpg.io/cluster";

interface Cluster extends StorageObject {
  readonly spec: {
    readonly instances: number;
    readonly enablePDB?: boolean;
    readonly nodeMaintenanceWindow?: { readonly inProgress?: boolean };
  };
  readonly status?: {
    readonly readyInstances?: number;
    readonly currentPrimary?: string;
    readonly targetPrimary?: string;
  };
}

/** How long an instance may take to start. It shows no progress while it replays its log. */
const startSeconds = 900;

/** The checks for PostgreSQL clusters that CloudNativePG manages. */
export const cloudNativePg: StorageSystem = {
  name: "CloudNativePG",
  group: "postgresql.cnpg.io",
  version: "v1",
  // The operator watches its pods, whose readiness is probed every ten seconds.
  statusLagSeconds: 15,
  budgets: {
    matches: (budget) => Boolean(selectedBy(budget).name && selectedBy(budget).role),
    namespacesFrom: "clusters",
    needsCordon: async (list, budget) => (await readProtected(list, budget)).maySwitch,
    explain: explainBudget,
    switchoverOf(budget) {
      const { namespace, name, role } = selectedBy(budget);
      return role === "primary" ? `${namespace}/${name}` : undefined;
    },
  },
  csiDrivers: [],
  checkedPodLabel: clusterLabel,
  override: {
    form: "cloudnativepg/<namespace>/<name>=<instances>",
    example: "cloudnativepg/db/postgres=1",
    pattern: /^[\w.-]+\/[\w.-]+(=[1-9]\d*)?$/,
    allows:
      "Lets the run continue while up to `<instances>` instances of this CloudNativePG cluster " +
      "are not ready, or do not stream. **This can lose data.** phoebe still waits for the cluster's " +
      "PodDisruptionBudgets, which protect the remaining instances",
    mayBePermanent: true,
  },
  overrideRisk: "can lose data",
  readData,

  async readHealth(list, _, api) {
    const clusters = await list<Cluster>("clusters");
    const stale = await Promise.all(clusters.map((cluster) => findStaleReplicas(api, cluster)));
    return { problems: [...clusters.flatMap(findProblems), ...stale.flat()] };
  },

  async findCopies({ listPodsIn }, { part }) {
    const [namespace = "", name = ""] = part.split("/");
    return podsOf({ metadata: { namespace, name } }, await listPodsIn(namespace)).map((pod) => ({
      pod,
    }));
  },

  async listCopies({ list, listPodsIn }) {
    const clusters = (await list<Cluster>("clusters")).filter(({ spec }) => spec.instances > 1);
    const namespaces = new Set(clusters.map(({ metadata }) => metadata.namespace));
    const pods = (await Promise.all([...namespaces].map(listPodsIn))).flat();
    return clusters.map((cluster) => ({
      name: `the instances of ${qualifiedName(cluster)}`,
      copies: podsOf(cluster, pods)
        .filter(isInstance)
        .map((pod) => ({ pod })),
    }));
  },

  async findDrainBlockers(list, _, pods) {
    const { evicted, staying } = pods;
    const clusters = (await list<Cluster>("clusters")).filter(
      ({ spec }) => spec.enablePDB !== false,
    );
    const single = clusters
      .filter(({ spec }) => spec.instances === 1 && !spec.nodeMaintenanceWindow?.inProgress)
      .filter((cluster) => podsOf(cluster, evicted).length > 0)
      .map((cluster) => ({
        fact: `${qualifiedName(cluster)} has its only instance on this node`,
        remedy:
          "Set instances: 2, or set enablePDB: false to let the database stop during the reboot.",
      }));
    // No eviction consults the budget of a pod that stays, as on a node that the user has cordoned.
    // But a replica on another node would take over during the reboot, even if it is out of date.
    const notSwitched = clusters
      .filter((cluster) => podsOf(cluster, staying).some(isPrimary))
      .filter((cluster) => cluster.spec.instances > podsOf(cluster, staying).length)
      .map(describeNoSwitchover)
      .map(({ fact, remedy }) => ({
        fact,
        remedy: `${remedy} If a replica is up to date, switch over with kubectl cnpg promote.`,
      }));
    const pinned = pods.kind === "full" ? await findPinnedTogether(clusters, pods) : [];
    return [...single, ...notSwitched, ...pinned];
  },
};

/**
 * Finds the healthy clusters that have several instances which cannot leave the drained node. Their
 * budgets spare one instance at a time, and the first cannot start again while the node is cordoned.
 * During a maintenance window, the operator drops the replicas' budget or recreates them elsewhere.
 */
async function findPinnedTogether(
  clusters: readonly Cluster[],
  { evicted, listPinned }: DrainPlan & { kind: "full" },
): Promise<DrainBlocker[]> {
  const countIn = (cluster: Cluster, pods: readonly Pod[]) =>
    podsOf(cluster, pods).filter(isInstance).length;
  const candidates = clusters
    .filter(({ spec }) => !spec.nodeMaintenanceWindow?.inProgress)
    .filter((cluster) => countIn(cluster, evicted) > 1 && findProblems(cluster).length === 0);
  const pinned = candidates.length > 0 ? await listPinned() : [];
  return candidates
    .filter((cluster) => countIn(cluster, pinned) > 1)
    .map((cluster) => ({
      fact:
        `${qualifiedName(cluster)} has ${countIn(cluster, pinned)} instances that can only run on ` +
        "this node, and can spare only one at a time",
      remedy:
        "Give each instance its own node, if necessary with fewer instances. Or set " +
        "enablePDB: false to let them stop together, which can lose writes that no replica has yet.",
    }));
}

/** Returns `primary` or `replica`. Older versions of the operator use the label `role`. */
const roleIn = (labels: Record<string, string> = {}) =>
  labels["cnpg.io/instanceRole"] ?? labels.role;

const isPrimary = ({ metadata }: Pod) => roleIn(metadata.labels) === "primary";

/** Whether a cluster's pod is an instance. The pods of its jobs have no role. */
const isInstance = ({ metadata }: Pod) =>
  ["primary", "replica"].includes(roleIn(metadata.labels) ?? "");

/** Returns the cluster and the role of the instances that a budget selects. */
function selectedBy({ metadata: { namespace = "" }, spec }: StorageBudget) {
  const labels = spec.selector?.matchLabels;
  return { namespace, name: labels?.[clusterLabel] ?? "", role: roleIn(labels) };
}

const statusCommandOf = ({ metadata }: StorageObject) =>
  `kubectl cnpg status -n ${metadata.namespace} ${metadata.name}`;

const describeNoSwitchover = (cluster: StorageObject) => ({
  fact:
    `${qualifiedName(cluster)} has not switched over to a replica. Stopping its primary could ` +
    "lose writes that no replica has",
  remedy:
    `Run ${statusCommandOf(cluster)}. A switchover needs replicas that are ready and streaming, ` +
    "on other nodes that are not cordoned. Repair or recreate the replicas, and leave the " +
    "primary running.",
});

/**
 * Reads the cluster that a budget protects. While an instance is down, a cordon does not help the
 * primary: it either finds no successor, or becomes a replica that the cluster cannot spare. See
 * `setPrimaryOnSchedulableNode` in the operator's internal/controller.
 */
async function readProtected(list: ListResources, budget: StorageBudget) {
  const { role, ...metadata } = selectedBy(budget);
  const name = qualifiedName({ metadata });
  const cluster = (await list<Cluster>("clusters")).find((each) => qualifiedName(each) === name);
  // `findDrainBlockers` has the advice for a single instance.
  const [unready] = cluster && cluster.spec.instances > 1 ? findProblems(cluster) : [];
  const { currentPrimary, targetPrimary } = cluster?.status ?? {};
  return {
    metadata,
    maySwitch: role === "primary" && !unready,
    delaySeconds: currentPrimary === targetPrimary ? (unready?.delaySeconds ?? 0) : Infinity,
  };
}

/** Explains a closed budget. A Cluster's status does not say whether its replicas stream. */
async function explainBudget(list: ListResources, budget: StorageBudget): Promise<Refusal> {
  const { maySwitch, delaySeconds, ...cluster } = await readProtected(list, budget);
  if (maySwitch) return { ...describeNoSwitchover(cluster), delaySeconds };
  return {
    fact: `${qualifiedName(cluster)} cannot spare another instance`,
    remedy: `Run ${statusCommandOf(cluster)}, and repair the instances that are not ready.`,
    delaySeconds,
  };
}

const isHibernated = ({ metadata }: Cluster) =>
  metadata.annotations?.["cnpg.io/hibernation"] === "on";

/** Selects a cluster's database pods, without its connection poolers, which have the same label. */
const podsOf = (cluster: StorageObject, pods: readonly Pod[]) =>
  pods.filter(
    ({ metadata }) =>
      metadata.namespace === cluster.metadata.namespace &&
      metadata.labels?.[clusterLabel] === cluster.metadata.name &&
      !metadata.labels["cnpg.io/poolerName"],
  );

function findProblems(object: Cluster): StorageProblem[] {
  const { annotations = {} } = object.metadata;
  const ready = object.status?.readyInstances ?? 0;
  if (ready >= object.spec.instances || isHibernated(object)) return [];

  const message = `${qualifiedName(object)}: ${ready} of ${object.spec.instances} instances ready`;
  return [
    {
      type: "InstancesReady",
      part: qualifiedName(object),
      reason: "InstancesNotReady",
      message,
      count: object.spec.instances - ready,
      waitPolicy: "until-stalled",
      // A fenced instance never becomes ready.
      delaySeconds: annotations["cnpg.io/fencedInstances"] ? 0 : startSeconds,
    },
  ];
}

/**
 * Finds the replicas that are Ready but do not stream, and so would lose writes if they took over.
 * The operator keeps the primary's budget closed for such a replica, so the primary is only asked
 * if the cluster has no budgets. `kubectl cnpg status` sends the same request.
 */
async function findStaleReplicas(
  api: Pick<KubernetesClient, "get">,
  cluster: Cluster,
): Promise<StorageProblem[]> {
  const { metadata, spec, status } = cluster;
  const replicas = spec.instances - 1;
  if (spec.enablePDB !== false || replicas < 1 || isHibernated(cluster)) return [];
  if (findProblems(cluster).length > 0) return [];

  const part = qualifiedName(cluster);
  const problem = (count: number, reason: string, text: string): StorageProblem[] => {
    const message = `${part}: ${text}`;
    return [{ type: "InstancesReady", part, reason, message, count, waitPolicy: "until-stalled" }];
  };
  const primary = encodeURIComponent(status?.currentPrimary ?? "");
  const path = `/api/v1/namespaces/${metadata.namespace}/pods/https:${primary}:8000/proxy/pg/status`;
  try {
    type Connection = { applicationName?: string; state?: string };
    const { replicationInfo } = await api.get<{ replicationInfo?: Connection[] }>(path);
    // Backups and logical subscribers stream too, under other names.
    const { length } = (Array.isArray(replicationInfo) ? replicationInfo : []).filter(
      (each) =>
        each?.state === "streaming" && each.applicationName?.startsWith(`${metadata.name}-`),
    );
    const text = `${length} of ${replicas} replicas stream from the primary`;
    return length < replicas ? problem(replicas - length, "NotStreaming", text) : [];
  } catch (error) {
    if (!(error instanceof RetryableError)) throw error;
    const text = "its primary does not say on port 8000 whether its replicas stream";
    return problem(replicas, "StreamingUnknown", text);
  }
}

/** Implements `StorageSystem.readData`. */
async function readData({
  listClaims,
  listPods,
  readyCopiesOf,
  persistentVolumes,
}: DataSource): Promise<KnownData> {
  const [claims, instances] = await Promise.all([
    listClaims(clusterLabel),
    listPods("cnpg.io/podRole=instance"),
  ]);
  const clusterOf = ({ metadata }: Claim | Pod) =>
    `${metadata.namespace}/${metadata.labels?.[clusterLabel]}`;

  // Start from the claims, because they outlive their pods, as when the node is drained or the
  // cluster hibernates.
  const volumes = claims.flatMap((claim) => {
    const volume = persistentVolumes.find(({ name }) => name === claim.spec.volumeName);
    // Any user's claim can name any volume, so check that the volume is bound to this claim.
    if (volume?.claim !== `${claim.metadata.namespace}/${claim.metadata.name}`) return [];
    const pods = instances.filter((pod) => clusterOf(pod) === clusterOf(claim));
    const { namespace = "", labels } = claim.metadata;
    const command = statusCommandOf({
      metadata: { namespace, name: labels?.[clusterLabel] ?? "" },
    });
    // Only the primary is known to have every write. A replica can be Ready without streaming.
    const replication = {
      copies: readyCopiesOf(pods.filter(isPrimary)),
      needed: 1,
      unconfirmed: {
        copies: readyCopiesOf(pods),
        note: `phoebe cannot tell whether its replicas are up to date, so check with ${command}`,
      },
    };
    return [{ ...volume, description: `the PostgreSQL cluster ${clusterOf(claim)}`, replication }];
  });
  return { volumes, disposable: [] };
}
