/** Reads what Kubernetes knows about the data on nodes: whose it is, and where it has copies. */
import { posix } from "node:path";
import type { KubernetesClient } from "../../../clients/kubernetes/client.ts";
import type { Metadata, Pod } from "../../../clients/kubernetes/types.ts";
import { isMirrorPod, isPodReady } from "../../model/pods.ts";
import { listItems } from "../kubernetes.ts";
import { ceph } from "../storage/ceph.ts";
import { findStorageSystems } from "../storage/checks.ts";
import { cloudNativePg } from "../storage/cloudnative-pg.ts";
import { longhorn } from "../storage/longhorn.ts";
import type { StorageSystem } from "../storage/system.ts";

/** A copy that its storage system reports as healthy. */
export interface Copy {
  readonly hostname: string;
  /** Its directory, if that is known. */
  readonly path?: string;
}

/** Data on a node. */
export interface Volume {
  /** Undefined if it may be on any node. */
  readonly hostname?: string;
  /** The name of its object. It identifies the data if there is no `path`. */
  readonly name: string;
  /** Its directory, or a pattern as in disposable.ts. */
  readonly path?: string;
  readonly description: string;
  /** The claim that a PersistentVolume is bound to, as `<namespace>/<name>`. */
  readonly claim?: string;
  /** Set if a storage system replicates it. */
  readonly replication?: {
    /** The healthy copies, which may include this volume itself. */
    readonly copies: readonly Copy[];
    /** How many healthy copies must remain. */
    readonly needed: number;
  };
}

/** What the Kubernetes API says about the nodes' disks. */
export interface KnownData {
  /** If several entries have the same path, the first entry describes the data there. */
  readonly volumes: readonly Volume[];
  /** The paths that storage systems recreate by themselves. */
  readonly disposable: readonly string[];
}

/** Returns the hostname of the node whose Node has this name. */
type HostnameOf = (nodeName: string) => string;

interface Source {
  readonly api: KubernetesClient;
  /** Lists the storage system's objects of one resource. */
  list<T>(plural: string): Promise<(T & { readonly metadata: Metadata })[]>;
  readonly persistentVolumes: readonly Volume[];
  readonly hostnameOf: HostnameOf;
}

/**
 * Reads the PersistentVolumes and the installed storage systems.
 *
 * @throws {RetryableError} If a request fails.
 */
export async function readKnownData(
  api: KubernetesClient,
  hostnameOf: HostnameOf,
): Promise<KnownData> {
  const readers = new Map<StorageSystem, (source: Source) => Promise<KnownData>>([
    [longhorn, readLonghorn],
    [ceph, readCeph],
    [cloudNativePg, readCloudNativePg],
  ]);
  const persistentVolumes = (
    await listItems<PersistentVolume>(api, "/api/v1/persistentvolumes")
  ).flatMap((volume) => asLocalVolume(volume, hostnameOf));
  const answers = await Promise.all(
    (await findStorageSystems(api)).map((system) =>
      readers.get(system)?.({
        api,
        list: (plural) => listItems(api, `/apis/${system.group}/${system.version}/${plural}`),
        persistentVolumes,
        hostnameOf,
      }),
    ),
  );
  return {
    volumes: [...answers.flatMap((answer) => answer?.volumes ?? []), ...persistentVolumes],
    disposable: answers.flatMap((answer) => answer?.disposable ?? []),
  };
}

const pathOf = (...parts: string[]) => posix.resolve("/", posix.join(...parts));

const withLabel = <T>(api: KubernetesClient, plural: string, selector: string) =>
  listItems<T>(api, `/api/v1/${plural}?labelSelector=${encodeURIComponent(selector)}`);

/** Lists a storage system's pods. Mirror pods are left out, because any kubelet can forge them. */
const listStoragePods = async (api: KubernetesClient, selector: string) =>
  (await withLabel<Pod>(api, "pods", selector)).filter((pod) => !isMirrorPod(pod));

/** The nodes on which these pods are ready, each once. */
const readyCopiesOf = (pods: readonly Pod[], hostnameOf: HostnameOf): Copy[] =>
  [...new Set(pods.filter(isPodReady).flatMap(({ spec }) => spec.nodeName ?? []))].map((name) => ({
    hostname: hostnameOf(name),
  }));

interface PersistentVolume {
  readonly metadata: Metadata;
  readonly spec: {
    readonly local?: { readonly path: string };
    readonly hostPath?: { readonly path: string };
    readonly claimRef?: { readonly namespace: string; readonly name: string };
    readonly nodeAffinity?: {
      readonly required?: {
        readonly nodeSelectorTerms: {
          readonly matchExpressions?: { key: string; operator: string; values?: string[] }[];
        }[];
      };
    };
  };
}

/** Returns a PersistentVolume that is a directory on a node, or is tied to one node. */
function asLocalVolume(
  { metadata: { name }, spec }: PersistentVolume,
  hostnameOf: HostnameOf,
): Volume[] {
  // Each provisioner has a label of its own, such as topology.topolvm.io/node.
  const nodes = (spec.nodeAffinity?.required?.nodeSelectorTerms ?? [])
    .flatMap(({ matchExpressions = [] }) => matchExpressions)
    .filter(({ key, operator }) => operator === "In" && /hostname|node/i.test(key))
    .flatMap(({ values = [] }) => values);
  const hostname = nodes.length === 1 ? hostnameOf(nodes[0] as string) : undefined;
  const path = (spec.local ?? spec.hostPath)?.path;
  if (!hostname && !path) return [];
  const claim = spec.claimRef && `${spec.claimRef.namespace}/${spec.claimRef.name}`;
  const description = `the volume ${claim ?? name}`;
  return [{ hostname, name, path: path && pathOf(path), description, claim }];
}

interface LonghornReplica {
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

interface LonghornVolume {
  readonly status?: { readonly kubernetesStatus?: { namespace?: string; pvcName?: string } };
}

async function readLonghorn({ list, hostnameOf }: Source): Promise<KnownData> {
  const [volumes, replicas, nodes] = await Promise.all([
    list<LonghornVolume>("volumes"),
    list<LonghornReplica>("replicas"),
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
  const isHealthy = ({ metadata, spec }: LonghornReplica) =>
    spec.healthyAt &&
    !spec.failedAt &&
    !metadata.deletionTimestamp &&
    readyDisks.includes(spec.diskID ?? "");
  const placeOf = ({ spec }: LonghornReplica): Copy => ({
    hostname: hostnameOf(spec.nodeID ?? ""),
    path:
      spec.dataEngine !== "v2" && spec.diskPath && spec.dataDirectoryName
        ? pathOf(spec.diskPath, "replicas", spec.dataDirectoryName)
        : undefined,
  });

  const byVolume = Map.groupBy(replicas, ({ spec }) => spec.volumeName);
  return {
    volumes: volumes.flatMap(({ metadata: { name }, status }) => {
      const { namespace, pvcName } = status?.kubernetesStatus ?? {};
      const description = `the Longhorn volume ${pvcName ? `${namespace}/${pvcName}` : name}`;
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

interface CephCluster {
  readonly spec: {
    readonly dataDirHostPath?: string;
    readonly external?: { readonly enable?: boolean };
    readonly mon?: { readonly count?: number };
  };
  readonly status?: { readonly ceph?: { readonly details?: Record<string, unknown> } };
}

/** The Ceph health checks under which an OSD may have the only copy of an object. */
const unreplicatedChecks = ["PG_AVAILABILITY", "OBJECT_UNFOUND", "POOL_NO_REDUNDANCY"];

async function readCeph({ api, list, hostnameOf }: Source): Promise<KnownData> {
  const [clusters, pods] = await Promise.all([
    list<CephCluster>("cephclusters"),
    listStoragePods(api, "app in (rook-ceph-mon,rook-ceph-osd)"),
  ]);
  const directoryOf = ({ spec }: CephCluster) => spec.dataDirHostPath ?? "/var/lib/rook";

  const volumesOf = (cluster: (typeof clusters)[number]): Volume[] => {
    const { namespace, name } = cluster.metadata;
    const podsOf = (app: string) =>
      pods.filter(
        ({ metadata }) => metadata.namespace === namespace && metadata.labels?.app === app,
      );
    const [monitors, osds] = [podsOf("rook-ceph-mon"), podsOf("rook-ceph-osd")];
    const { details = {} } = cluster.status?.ceph ?? {};
    // Rook reports "error" if it cannot query Ceph, as when the monitors have no quorum.
    const answers = cluster.status?.ceph !== undefined && !details.error;
    const count = Math.max(cluster.spec.mon?.count ?? 0, monitors.length);
    const monitor: Volume = {
      name,
      path: pathOf(directoryOf(cluster), "mon-*"),
      description: `a monitor of the Ceph cluster ${namespace}/${name}`,
      // Without a majority of its monitors, Ceph stops.
      replication: {
        copies: answers ? readyCopiesOf(monitors, hostnameOf) : [],
        needed: Math.floor(count / 2) + 1,
      },
    };
    // Kubernetes does not show which OSD holds which data.
    const isReplicated = answers && !unreplicatedChecks.some((check) => details[check]);
    const replication = { copies: isReplicated ? readyCopiesOf(osds, hostnameOf) : [], needed: 1 };
    return [
      monitor,
      ...osds.map(({ metadata, spec }) => {
        // The OSD of a drained node is pending, and only its selector names the node.
        const node = spec.nodeName ?? spec.nodeSelector?.["kubernetes.io/hostname"];
        return {
          hostname: node && hostnameOf(node),
          name: `osd.${metadata.labels?.["ceph-osd-id"]}`,
          description: `an OSD of the Ceph cluster ${namespace}/${name}`,
          replication,
        };
      }),
    ];
  };
  return {
    volumes: clusters.filter(({ spec }) => !spec.external?.enable).flatMap(volumesOf),
    // Logs, crash dumps and keyrings, which Rook writes again.
    disposable: clusters.flatMap((cluster) =>
      [cluster.metadata.namespace ?? "", "exporter"].map((name) =>
        pathOf(directoryOf(cluster), name),
      ),
    ),
  };
}

async function readCloudNativePg({
  api,
  persistentVolumes,
  hostnameOf,
}: Source): Promise<KnownData> {
  type Claim = { readonly metadata: Metadata; readonly spec: { readonly volumeName?: string } };
  const clusterLabel = "cnpg.io/cluster";
  const [claims, instances] = await Promise.all([
    withLabel<Claim>(api, "persistentvolumeclaims", clusterLabel),
    listStoragePods(api, "cnpg.io/podRole=instance"),
  ]);
  const clusterOf = ({ metadata }: Claim | Pod) =>
    `${metadata.namespace}/${metadata.labels?.[clusterLabel]}`;

  // Start from the claims, because they outlive their pods, as when the node is drained or the
  // cluster hibernates.
  const volumes = claims.flatMap((claim) => {
    const volume = persistentVolumes.find(({ name }) => name === claim.spec.volumeName);
    // Any user's claim can name any volume, so check that the volume is bound to this claim.
    if (volume?.claim !== `${claim.metadata.namespace}/${claim.metadata.name}`) return [];
    const copies = readyCopiesOf(
      instances.filter((pod) => clusterOf(pod) === clusterOf(claim)),
      hostnameOf,
    );
    const description = `the PostgreSQL cluster ${clusterOf(claim)}`;
    return [{ ...volume, description, replication: { copies, needed: 1 } }];
  });
  return { volumes, disposable: [] };
}
