import type { Pod } from "../clients/kubernetes/types.ts";
import type { Claim, DataSource, KnownData } from "./data.ts";
import { qualifiedName, type StorageObject } from "./objects.ts";
import type { StorageProblem, StorageSystem } from "./system.ts";

/** The label whose value is the name of a pod's or a claim's PostgreSQL cluster. */
const clusterLabel = "cnpg.io/cluster";

interface Cluster extends StorageObject {
  readonly spec: {
    readonly instances: number;
    readonly enablePDB?: boolean;
    readonly nodeMaintenanceWindow?: { readonly inProgress?: boolean };
  };
  readonly status?: { readonly readyInstances?: number };
}

/** The checks for PostgreSQL clusters that CloudNativePG manages. */
export const cloudNativePg: StorageSystem = {
  name: "CloudNativePG",
  group: "postgresql.cnpg.io",
  version: "v1",
  pdbSelectorSubstring: "cnpg.io/",
  healthFrom: "clusters",
  pdbNamespacesFrom: "clusters",
  csiDrivers: [],
  checkedPodLabel: clusterLabel,
  override: {
    form: "cloudnativepg/<namespace>/<name>=<instances>",
    example: "cloudnativepg/db/postgres=1",
    pattern: /^[\w.-]+\/[\w.-]+(=[1-9]\d*)?$/,
    allows:
      "Lets the run continue while up to `<instances>` instances of this CloudNativePG cluster " +
      "are not ready. **This can lose data**",
    mayBePermanent: true,
  },
  overrideRisk: "can lose data",
  readData,

  async readHealth(list) {
    return { problems: (await list<Cluster>("clusters")).flatMap(findProblems) };
  },

  async findCopies({ listPodsIn }, { part }) {
    const [namespace = "", name = ""] = part.split("/");
    return podsOf({ metadata: { namespace, name } }, await listPodsIn(namespace)).map((pod) => ({
      pod,
    }));
  },

  async findDrainBlockers(list, _, pods) {
    return (await list<Cluster>("clusters"))
      .filter(
        ({ spec }) =>
          spec.instances === 1 &&
          spec.enablePDB !== false &&
          !spec.nodeMaintenanceWindow?.inProgress,
      )
      .filter((cluster) => podsOf(cluster, pods).length > 0)
      .map((cluster) => ({
        fact: `${qualifiedName(cluster)} has its only instance on this node`,
        remedy:
          "Set instances: 2, or set enablePDB: false to let the database stop during the reboot.",
      }));
  },
};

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
      // An instance shows no progress while it replays its log. A fenced instance never becomes
      // ready.
      delaySeconds: annotations["cnpg.io/fencedInstances"] ? 0 : 900,
    },
  ];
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
    const copies = readyCopiesOf(instances.filter((pod) => clusterOf(pod) === clusterOf(claim)));
    const description = `the PostgreSQL cluster ${clusterOf(claim)}`;
    return [{ ...volume, description, replication: { copies, needed: 1 } }];
  });
  return { volumes, disposable: [] };
}
