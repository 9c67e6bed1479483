/** A storage system that replicates data across nodes. Another one is a file and a list entry. */
import type { KubernetesNode, Pod } from "../../clients/kubernetes-types.ts";

export interface StorageObject {
  readonly metadata: {
    readonly name: string;
    readonly namespace: string;
    readonly annotations?: Record<string, string>;
  };
}

/** Lists the system's objects of one resource, such as `volumes`. */
export type List = <T>(plural: string) => Promise<(T & StorageObject)[]>;

export interface StorageProblem {
  readonly message: string;
  /** `stuck` is given up early. `lost` is only reported, because waiting cannot help. */
  readonly outlook: "healing" | "stuck" | "lost";
  /** The object that the user can label to have it ignored. */
  readonly object?: StorageObject;
}

export interface StorageHealth {
  readonly problems: readonly StorageProblem[];
  /** For statuses that are polled: when each was last refreshed, by object name. */
  readonly refreshedAt?: Readonly<Record<string, string>>;
}

export interface StorageSystem {
  readonly name: string;
  readonly group: string;
  readonly version: string;
  /** The resource of the objects in its problems. */
  readonly plural: string;
  /** Part of the selectors of its own disruption budgets, which it opens for a cordoned node. */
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

export const qualifiedName = ({ metadata }: StorageObject) =>
  `${metadata.namespace}/${metadata.name}`;

export const abbreviate = (items: readonly string[], separator = ", ") =>
  items.length > 5
    ? `${items.slice(0, 4).join(separator)} and ${items.length - 4} more`
    : items.join(separator);
