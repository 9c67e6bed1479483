import type { Pod } from "../../../clients/kubernetes/types.ts";
import { hostnameOf, isPodReady } from "../kubernetes.ts";
import {
  qualifiedName,
  type StorageObject,
  type StorageProblem,
  type StorageSystem,
} from "./system.ts";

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
  plural: "clusters",
  pdbSelectorSubstring: "cnpg.io/",

  async readHealth(list) {
    return { problems: (await list<Cluster>("clusters")).flatMap(findProblems) };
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
      .map(
        (cluster) =>
          `${qualifiedName(cluster)} has its only instance on this node. Set instances: 2, or ` +
          "enablePDB: false to let it stop",
      );
  },

  async findLastReplicas(list, hostname, listPods) {
    const instances = await listPods("cnpg.io/podRole=instance");
    // An instance with a local volume on a NotReady or drained node is assigned to no node.
    const mayBeLocal = ({ spec }: Pod) => hostnameOf(spec.nodeName ?? hostname) === hostname;
    return (await list<Cluster>("clusters")).flatMap((cluster) => {
      if (isHibernated(cluster)) return [describeHibernated(cluster)];
      const members = podsOf(cluster, instances);
      return members.some(mayBeLocal) && members.every((pod) => mayBeLocal(pod) || !isPodReady(pod))
        ? [`${qualifiedName(cluster)} has no ready instance on another node. Add or move one`]
        : [];
    });
  },
};

const isHibernated = ({ metadata }: Cluster) =>
  metadata.annotations?.["cnpg.io/hibernation"] === "on";

const describeHibernated = ({ metadata: { namespace, name } }: Cluster) =>
  `${namespace}/${name} is hibernated, so it is unknown which nodes hold its data. Resume it ` +
  `(kubectl -n ${namespace} annotate --overwrite clusters.postgresql.cnpg.io ${name} ` +
  "cnpg.io/hibernation=off) and wait until its instances are ready";

const podsOf = (cluster: Cluster, pods: readonly Pod[]) =>
  pods.filter(
    ({ metadata }) =>
      metadata.namespace === cluster.metadata.namespace &&
      metadata.labels?.["cnpg.io/cluster"] === cluster.metadata.name,
  );

function findProblems(object: Cluster): StorageProblem[] {
  const { annotations = {} } = object.metadata;
  const ready = object.status?.readyInstances ?? 0;
  if (ready >= object.spec.instances || isHibernated(object)) return [];

  const message = `${qualifiedName(object)}: ${ready} of ${object.spec.instances} instances ready`;
  // Fenced instances never become ready, so give up early if the ready count stops changing.
  return [
    {
      type: "InstancesReady",
      part: qualifiedName(object),
      reason: "InstancesNotReady",
      message,
      progress: `${ready}/${object.spec.instances}`,
      waitPolicy: annotations["cnpg.io/fencedInstances"] ? "until-stalled" : "until-timeout",
      object,
    },
  ];
}
