/** The interface to storage systems that replicate data across nodes. */
import type { KubernetesNode, Pod } from "../../clients/kubernetes-types.ts";

/** A custom resource of a storage system. */
export interface StorageObject {
  readonly metadata: {
    readonly name: string;
    readonly namespace: string;
    readonly annotations?: Record<string, string>;
  };
}

/** Lists the system's objects of one resource, such as `volumes`. */
export type List = <T>(plural: string) => Promise<(T & StorageObject)[]>;

/** A reason why storage is unhealthy. */
export interface StorageProblem {
  readonly message: string;
  /** `healing` is waited for. `stuck` times out early. `lost` is permanent, and only reported. */
  readonly outlook: "healing" | "stuck" | "lost";
  /** The object that the user can label to have it ignored. */
  readonly object?: StorageObject;
}

/** The health of one storage system. */
interface StorageHealth {
  readonly problems: readonly StorageProblem[];
  /** For statuses that are polled: when each was last refreshed, by object name. */
  readonly refreshedAt?: Readonly<Record<string, string>>;
}

/** The checks for one storage system. Register new ones in `storageSystems` in health.ts. */
export interface StorageSystem {
  readonly name: string;
  readonly group: string;
  readonly version: string;
  /** The resource of the objects in its problems. */
  readonly plural: string;
  /** Identifies the selectors of its own disruption budgets, which it relaxes after a cordon. */
  readonly budgetSelector: string;
  /** @param now - Seconds since the Unix epoch. */
  readHealth(list: List, now: number): Promise<StorageHealth>;
  /** What would block a drain forever, and how to permit it. */
  findDrainBlockers?(list: List, hostname: string, pods: readonly Pod[]): Promise<string[]>;
  /** The data that wiping the node would destroy, and how to save it. */
  findLastReplicas(
    list: List,
    hostname: string,
    pods: (selector: string) => Promise<Pod[]>,
    nodes: () => Promise<KubernetesNode[]>,
  ): Promise<string[]>;
}

/** Returns `<namespace>/<name>`. */
export const qualifiedName = ({ metadata }: StorageObject) =>
  `${metadata.namespace}/${metadata.name}`;

/** Joins up to five items. A longer list becomes its first four "and N more". */
export const abbreviate = (items: readonly string[], separator = ", ") =>
  items.length > 5
    ? `${items.slice(0, 4).join(separator)} and ${items.length - 4} more`
    : items.join(separator);
