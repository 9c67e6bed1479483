import type { Pod } from "../../../clients/kubernetes/types.ts";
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
  pdbSelectorSubstring: "cnpg.io/",
  healthFrom: "clusters",
  pdbNamespacesFrom: "clusters",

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
        remedy: "Set instances: 2, or enablePDB: false to let it stop.",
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
      metadata.labels?.["cnpg.io/cluster"] === cluster.metadata.name &&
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
