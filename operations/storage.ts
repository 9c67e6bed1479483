/**
 * Storage that keeps copies of its data on several nodes. A node leaves only while all copies are there: the next
 * one may have the last of what the one before still lacks.
 */
import { setTimeout as delay } from "node:timers/promises";
import {
  findNode,
  type Kubernetes,
  type KubernetesNode,
  type Pod,
  whyNotReady,
} from "./kubernetes.ts";
import type { NodeInput } from "./talos.ts";
import { Failure, NotYet, nameOf, say, stopped, waitFor } from "./wait.ts";

/** What is not whole. */
interface Missing {
  readonly text: string;
  /** Whether it is being rebuilt. What is not, and stays the same for five minutes, is given up. */
  readonly heals: boolean;
  /** What its owner can have ignored. */
  readonly object?: StorageObject;
}

interface StorageObject {
  readonly metadata: {
    readonly name: string;
    readonly namespace: string;
    readonly annotations?: Record<string, string>;
  };
}

/** Lists objects of a storage's API, by their plural. */
type List = <T>(plural: string) => Promise<(T & StorageObject)[]>;

export interface Storage {
  readonly name: string;
  readonly group: string;
  readonly version: string;
  /** The objects that can be ignored. */
  readonly plural: string;
  /** Part of the selectors of its own disruption budgets, which it opens when a node is cordoned. */
  readonly budgets: string;
  readonly missing: (list: List) => Promise<Missing[]>;
  /** What would keep a node from ever being drained, and what permits it. */
  readonly blocks?: (
    list: List,
    node: string,
    pods: readonly Pod[],
    forGood: boolean,
  ) => Promise<string[]>;
}

/** A further one is another entry. What is not installed is not asked. */
const kinds: readonly Storage[] = [
  {
    name: "Longhorn",
    group: "longhorn.io",
    version: "v1beta2",
    plural: "volumes",
    budgets: "longhorn.io/",
    async missing(list) {
      const volumes = await list<LonghornVolume>("volumes");
      const lost = volumes.filter(({ status }) => status?.robustness === "faulted").map(volumeName);
      // Waiting brings none of them back.
      if (lost.length > 0) say(`Longhorn has no healthy copy of ${few(lost)}`);
      const degraded = volumes.filter(({ status }) => status?.robustness === "degraded");
      const engines = degraded.length > 0 ? await list<LonghornEngine>("engines") : [];
      const copying = engines.filter(({ status }) =>
        Object.values(status?.replicaModeMap ?? {}).includes("WO"),
      );
      const obstacle = ({ status }: LonghornVolume) =>
        status?.conditions?.find(({ type, status: is }) => type === "Scheduled" && is === "False");
      // Longhorn copies some volumes at a time, and the others after them.
      const healing = degraded.filter((volume) => copying.length > 0 && !obstacle(volume));
      const left = healing.map(({ metadata, status }) => {
        const engine = copying.find(({ spec }) => spec.volumeName === metadata.name);
        const [rebuild] = Object.values(engine?.status?.rebuildStatus ?? {}).filter(
          ({ isRebuilding }) => isRebuilding,
        );
        return (Number(status?.actualSize ?? 0) * (100 - (rebuild?.progress ?? 0))) / 100;
      });
      const gigabytes = Math.ceil(left.reduce((sum, bytes) => sum + bytes, 0) / 2 ** 30);
      const lack =
        healing.length === 1 ? "1 volume lacks a copy" : `${healing.length} volumes lack a copy`;
      const stuck = degraded.filter((volume) => !healing.includes(volume));
      return [
        ...(healing.length > 0 ? [{ text: `${lack}, ${gigabytes} GiB left`, heals: true }] : []),
        ...stuck.map((volume) => {
          const why = obstacle(volume)?.message;
          return {
            text: `${volumeName(volume)} lacks a copy, and gets none${why ? `: ${why}` : ""}`,
            heals: false,
            object: volume,
          };
        }),
      ];
    },
    async blocks(list, node, _, forGood) {
      const [volumes, replicas, settings] = await Promise.all([
        list<LonghornVolume>("volumes"),
        list<LonghornReplica>("replicas"),
        list<{ value: string }>("settings"),
      ]);
      const blocking = "block-if-contains-last-replica";
      const policy =
        settings.find(({ metadata }) => metadata.name === "node-drain-policy")?.value ?? blocking;
      // The other policies permit it, or copy the data to another node first.
      if (policy !== blocking && (!forGood || policy.startsWith("block-for-eviction"))) return [];
      const isOnlyHere = ({ metadata }: StorageObject) => {
        const healthy = replicas.filter(
          ({ spec }) => spec.volumeName === metadata.name && spec.healthyAt && !spec.failedAt,
        );
        return healthy.length > 0 && healthy.every(({ spec }) => spec.nodeID === node);
      };
      const only = volumes.filter(isOnlyHere).map(volumeName);
      const remedy = forGood
        ? "Its data would be lost. Raise numberOfReplicas, or delete the volume"
        : "Longhorn permits a reboot when its setting node-drain-policy is allow-if-replica-is-stopped";
      return only.length > 0 ? [`the only copy of ${few(only)} is on this node. ${remedy}`] : [];
    },
  },
  {
    name: "Ceph",
    group: "ceph.rook.io",
    version: "v1",
    plural: "cephclusters",
    budgets: "rook",
    async missing(list) {
      const clusters = (await list<CephCluster>("cephclusters")).filter(
        ({ spec }) => !spec.external?.enable,
      );
      return clusters.flatMap((object): Missing[] => {
        const { lastChecked, details = {} } = object.status?.ceph ?? {};
        // Rook asks Ceph once a minute.
        if (!lastChecked || Date.now() - Date.parse(lastChecked) > 300_000)
          return [
            {
              text: `Rook has not heard from it since ${lastChecked ?? "it was made"}`,
              heals: false,
              object,
            },
          ];
        const found = Object.entries(details).filter(([code]) =>
          /^(PG_DEGRADED|PG_AVAILABILITY|MON_DOWN|error)$/.test(code),
        );
        // While Ceph recovers its numbers change, and with them the text. Rook replaces a lost monitor.
        return found.map(([code, { message }]) => ({
          text: message,
          heals: code === "MON_DOWN",
          object,
        }));
      });
    },
  },
  {
    name: "CloudNativePG",
    group: "postgresql.cnpg.io",
    version: "v1",
    plural: "clusters",
    budgets: "cnpg.io/",
    async missing(list) {
      return (await list<PostgresCluster>("clusters")).flatMap((object) => {
        const { metadata, spec, status } = object;
        const ready = status?.readyInstances ?? 0;
        if (ready >= spec.instances || metadata.annotations?.["cnpg.io/hibernation"] === "on")
          return [];
        const text = `${metadata.namespace}/${metadata.name}: ${ready} of ${spec.instances} instances ready`;
        // Fenced instances are never ready.
        return [{ text, heals: !metadata.annotations?.["cnpg.io/fencedInstances"], object }];
      });
    },
    async blocks(list, _, pods) {
      const isHere = ({ metadata }: StorageObject) =>
        pods.some(
          (pod) =>
            pod.metadata.namespace === metadata.namespace &&
            pod.metadata.labels?.["cnpg.io/cluster"] === metadata.name,
        );
      const single = (await list<PostgresCluster>("clusters")).filter(
        (cluster) =>
          cluster.spec.instances === 1 &&
          cluster.spec.enablePDB !== false &&
          !cluster.spec.nodeMaintenanceWindow?.inProgress &&
          isHere(cluster),
      );
      const names = single.map(({ metadata }) => `${metadata.namespace}/${metadata.name}`);
      return names.length > 0
        ? [
            `${few(names)} has one instance, on this node. Set instances: 2, or enablePDB: false to let it stop meanwhile`,
          ]
        : [];
    },
  },
];

interface LonghornVolume extends StorageObject {
  readonly status?: {
    readonly robustness?: string;
    readonly actualSize?: number;
    readonly conditions?: readonly {
      readonly type: string;
      readonly status: string;
      readonly message?: string;
    }[];
    readonly kubernetesStatus?: { readonly namespace?: string; readonly pvcName?: string };
  };
}

interface LonghornEngine {
  readonly spec: { readonly volumeName: string };
  readonly status?: {
    /** "WO" is a copy that is being written. */
    readonly replicaModeMap?: Record<string, string>;
    readonly rebuildStatus?: Record<
      string,
      { readonly isRebuilding?: boolean; readonly progress?: number }
    >;
  };
}

interface LonghornReplica {
  readonly spec: {
    readonly volumeName: string;
    readonly nodeID?: string;
    readonly healthyAt?: string;
    readonly failedAt?: string;
  };
}

interface CephCluster {
  readonly spec: { readonly external?: { readonly enable?: boolean } };
  readonly status?: {
    readonly ceph?: {
      readonly lastChecked?: string;
      readonly details?: Record<string, { readonly message: string }>;
    };
  };
}

interface PostgresCluster {
  readonly spec: {
    readonly instances: number;
    readonly enablePDB?: boolean;
    readonly nodeMaintenanceWindow?: { readonly inProgress?: boolean };
  };
  readonly status?: { readonly readyInstances?: number };
}

/** The name that its owner knows a volume by. */
function volumeName({ metadata, status }: LonghornVolume): string {
  const { namespace, pvcName } = status?.kubernetesStatus ?? {};
  return pvcName ? `${namespace}/${pvcName}` : metadata.name;
}

const few = (texts: readonly string[], separator = ", ") =>
  texts.length > 5
    ? `${texts.slice(0, 4).join(separator)} and ${texts.length - 4} more`
    : texts.join(separator);

/** On an object of a storage: that nodes may leave whatever it lacks. */
const ignoreLabel = "phoebe.dev/ignore";

const listOf =
  (kubernetes: Kubernetes, { group, version }: Storage, selector = ""): List =>
  async <T>(plural: string) => {
    const path = `/apis/${group}/${version}/${plural}?labelSelector=${encodeURIComponent(selector)}`;
    return (await kubernetes.get<{ items: (T & StorageObject)[] }>(path, 30_000)).items;
  };

/** The kinds of storage that a cluster has. */
async function findStorage(kubernetes: Kubernetes): Promise<readonly Storage[]> {
  const { groups } = await kubernetes.get<{ groups: { name: string }[] }>("/apis");
  return kinds.filter(({ group }) => groups.some(({ name }) => name === group));
}

/** The storage that misses a node. A single node, or one that is not Ready, is not missed. */
export async function storageThatMisses(
  kubernetes: Kubernetes,
  node: NodeInput,
): Promise<readonly Storage[]> {
  const storage = await findStorage(kubernetes);
  if (storage.length === 0) return [];
  const nodes = await kubernetes.nodes();
  const own = findNode(nodes, node);
  return own && !whyNotReady(own) && nodes.length > 1 ? storage : [];
}

/** What the storage lacks now. An error is no answer, and counts as something that is missing. */
async function findMissing(
  kubernetes: Kubernetes,
  storage: readonly Storage[],
): Promise<(Missing & { storage?: Storage })[]> {
  const found = storage.map(async (kind) => {
    const missing = await kind
      .missing(listOf(kubernetes, kind, `!${ignoreLabel}`))
      .catch(asMissing);
    return missing.map((one) => ({ ...one, text: `${kind.name}: ${one.text}`, storage: kind }));
  });
  return (await Promise.all(found)).flat();
}

function asMissing(error: unknown): Missing[] {
  if (!(error instanceof NotYet)) throw error;
  return [{ text: error.message, heals: false }];
}

/** For a preview: what the storage lacks now, or nothing. */
export async function describeMissing(kubernetes: Kubernetes): Promise<string> {
  const missing = await findStorage(kubernetes).then(
    (storage) => findMissing(kubernetes, storage),
    asMissing,
  );
  return few(
    missing.map(({ text }) => text),
    "; ",
  );
}

/** Seconds. STORAGE_TIMEOUT=0 asks once, says what is missing, and goes on. */
function timeLimit(): number {
  const { STORAGE_TIMEOUT: seconds = "3600" } = process.env;
  if (!/^\d+$/.test(seconds))
    throw new Failure(`STORAGE_TIMEOUT is a number of seconds, and not "${seconds}".`);
  return Number(seconds);
}

/** Waits until the storage lacks nothing, and says every minute what it lacks. */
export async function waitUntilWhole(
  node: NodeInput,
  storage: readonly Storage[],
  connect: () => Promise<Kubernetes>,
): Promise<void> {
  const limit = timeLimit();
  const pause = Math.min(60, limit / 60);
  const start = performance.now();
  /** Since when something has been missing, and the same, without being rebuilt. */
  let unchanged = new Map<string, number>();
  let wasWhole = false;
  for (;;) {
    stopped.throwIfAborted();
    const missing = await connect().then(
      (kubernetes) => findMissing(kubernetes, storage),
      asMissing,
    );
    // A status may be a minute old, and be that of before the last node left.
    if (missing.length === 0 && (wasWhole || limit === 0)) return;
    wasWhole = missing.length === 0;
    const seconds = (performance.now() - start) / 1000;
    unchanged = new Map(
      missing
        .filter(({ heals }) => !heals)
        .map(({ text }) => [text, unchanged.get(text) ?? seconds]),
    );
    const since = (text: string) => Math.round(seconds - (unchanged.get(text) ?? seconds));
    const said = few(
      missing.map(({ text }) =>
        since(text) > 0 ? `${text} (the same for ${since(text)} s)` : text,
      ),
      "; ",
    );
    if (limit === 0) return say(`going on, although the storage is not whole: ${said}`);
    const stuck = missing.filter(({ text }) => since(text) >= Math.min(300, limit / 12));
    if (stuck.length > 0 || (seconds >= limit && !wasWhole)) {
      const commands = ignoring(stuck.length > 0 ? stuck : missing);
      throw new Failure(
        `${nameOf(node)} is left as it is, since the storage is not whole: ${said}. Run this again when it is. ` +
          `${commands && `If it is meant to be so: ${commands}. `}See docs/runbook.md#storage-that-is-not-whole.`,
      );
    }
    say(
      wasWhole
        ? "the storage is whole; asking once more"
        : `waiting for the storage to be whole: ${said}`,
    );
    await delay(pause * 1000, undefined, { signal: stopped }).catch(() => {}); // the next round throws the reason
  }
}

/** The commands by which an owner has objects ignored. */
function ignoring(missing: readonly (Missing & { storage?: Storage })[]): string {
  const objects = missing.flatMap(({ object, storage }) =>
    object && storage
      ? [
          {
            namespace: object.metadata.namespace,
            name: `${storage.plural}.${storage.group}/${object.metadata.name}`,
          },
        ]
      : [],
  );
  return [...Map.groupBy(objects, ({ namespace }) => namespace)]
    .map(
      ([namespace, inIt]) =>
        `kubectl label -n ${namespace} ${[...new Set(inIt.map(({ name }) => name))].join(" ")} ${ignoreLabel}=true`,
    )
    .join(" && ");
}

/** Throws what would keep a node from ever being drained. What may still give way is only said. */
export async function assertNothingBlocks(
  kubernetes: Kubernetes,
  storage: readonly Storage[],
  node: NodeInput,
  { metadata: { name } }: KubernetesNode,
  forGood: boolean,
): Promise<void> {
  if (storage.length === 0) return;
  const blocks = await waitFor(`what keeps pods on ${nameOf(node)}`, async () => {
    const pods = await kubernetes.pods(`fieldSelector=spec.nodeName%3D${name}`);
    for (const budget of await closedBudgets(kubernetes, pods))
      say(`the disruption budget ${budget} lets no pod leave ${name} now`);
    const found = storage.map(async (kind) => {
      const texts = (await kind.blocks?.(listOf(kubernetes, kind), name, pods, forGood)) ?? [];
      return texts.map((text) => `${kind.name}: ${text}`);
    });
    return (await Promise.all(found)).flat();
  });
  if (blocks.length === 0) return;
  // No haste makes up for the last copy of something.
  if (forGood || timeLimit() > 0)
    throw new Failure(
      `${nameOf(node)} is left as it is, since it cannot be drained. ${blocks.join(". ")}.`,
    );
  say(`going on, although this keeps pods on it: ${blocks.join(". ")}`);
}

/**
 * Refuses to wipe a node that has data of a Longhorn volume with no healthy replica elsewhere.
 * A failed replica counts: Longhorn marks those of a NotReady node as failed, and can salvage them.
 */
export async function assertNoLastReplica(kubernetes: Kubernetes, node: NodeInput): Promise<void> {
  const longhorn = (await findStorage(kubernetes)).find(({ name }) => name === "Longhorn");
  if (!longhorn) return;
  const list = listOf(kubernetes, longhorn);
  const replicas = (await list<LonghornReplica>("replicas")).map(({ spec }) => spec);
  // Without a Node object, it is unknown whether the node registered with its domain.
  const isLocal = ({ nodeID }: LonghornReplica["spec"]) => nodeID?.split(".")[0] === node.hostname;

  const atRisk = (await list<LonghornVolume>("volumes")).filter(({ metadata }) => {
    const withData = replicas.filter((spec) => spec.volumeName === metadata.name && spec.healthyAt);
    return withData.some(isLocal) && withData.every((spec) => isLocal(spec) || spec.failedAt);
  });
  if (atRisk.length === 0) return;
  throw new Failure(
    `${nameOf(node)} was not reset: it holds the last replica of ${few(atRisk.map(volumeName))}. ` +
      "Add a replica on another node in Longhorn, or delete the volume.",
  );
}

/** Disruption budgets of these pods that let none leave, although all are healthy. */
async function closedBudgets(kubernetes: Kubernetes, pods: readonly Pod[]): Promise<string[]> {
  interface Budget extends StorageObject {
    readonly spec: {
      readonly selector?: {
        readonly matchLabels?: Record<string, string>;
        readonly matchExpressions?: unknown[];
      };
    };
    readonly status?: {
      readonly disruptionsAllowed: number;
      readonly currentHealthy: number;
      readonly expectedPods: number;
    };
  }
  const { items } = await kubernetes.get<{ items: Budget[] }>(
    "/apis/policy/v1/poddisruptionbudgets",
  );
  const isClosed = ({ metadata, spec: { selector }, status }: Budget) => {
    if (
      !selector ||
      selector.matchExpressions ||
      status?.disruptionsAllowed !== 0 ||
      status.currentHealthy < status.expectedPods
    )
      return false;
    if (kinds.some(({ budgets }) => JSON.stringify(selector).includes(budgets))) return false;
    const labels = Object.entries(selector.matchLabels ?? {});
    return pods.some(
      (pod) =>
        pod.metadata.namespace === metadata.namespace &&
        labels.every(([key, value]) => pod.metadata.labels?.[key] === value),
    );
  };
  return items.filter(isClosed).map(({ metadata }) => `${metadata.namespace}/${metadata.name}`);
}
