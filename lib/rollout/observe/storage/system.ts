/** The interface to storage systems that replicate data across nodes. */
import type { Pod } from "../../../clients/kubernetes/types.ts";
import type { ConditionType, Fault } from "../../model/conditions.ts";

/** A custom resource of a storage system. */
export interface StorageObject {
  readonly metadata: {
    readonly name: string;
    readonly namespace: string;
    readonly annotations?: Record<string, string>;
  };
}

/** Lists the system's objects of one resource, such as `volumes`. */
export type ListResources = <T>(plural: string) => Promise<(T & StorageObject)[]>;

/** A condition of a storage system that is not True. `readStorage` adds the system's name. */
export interface StorageProblem extends Fault {
  readonly type: ConditionType;
  /** The volume or cluster that it is about, unless it is about the whole system. */
  readonly part?: string;
  /** The work that is left, if the system reports that. It falls during a recovery. */
  readonly remaining?: number;
  /** How much data there is, in the unit of `remaining`. */
  readonly total?: number;
  /** Whether the current status alone suggests that the problem will clear by itself. */
  readonly mayBeRecovering?: boolean;
  /** `no-wait` is for permanent problems, which are only reported. See model/stall.ts. */
  readonly waitPolicy: "until-stalled" | "no-wait";
  /** How long a healthy recovery may show no progress, for example before it starts. */
  readonly delaySeconds?: number;
}

/** What would keep a drain from ever finishing. */
export interface DrainBlocker {
  readonly fact: string;
  /** A sentence that says how to permit the drain. */
  readonly remedy: string;
}

/** A replica, a database instance or a Ceph daemon. */
export type DataCopy =
  { readonly pod: Pod } | { readonly nodeName: string | undefined; readonly works: boolean };

/** Where `findCopies` reads from. */
interface CopySource {
  readonly list: ListResources;
  readonly listPodsIn: (namespace: string) => Promise<Pod[]>;
}

/** The health of one storage system. */
interface StorageHealth {
  readonly problems: readonly StorageProblem[];
  /** The parts whose problems may be missing from `problems`. `a/b` also covers `a/b/c`. */
  readonly unknown?: readonly string[];
  /** For statuses that are polled: when each was last refreshed, by object name. */
  readonly refreshedAt?: Readonly<Record<string, string>>;
}

/** The checks for one storage system. Register new ones in `storageSystems` in checks.ts. */
export interface StorageSystem {
  readonly name: string;
  readonly group: string;
  readonly version: string;
  /** The resource whose objects report the health, such as `volumes`. */
  readonly healthFrom: string;
  /**
   * A substring of the selectors of this system's own PodDisruptionBudgets. They are not reported
   * as blocking a drain, because the system relaxes them once the node is cordoned.
   */
  readonly pdbSelectorSubstring: string;
  /** A resource, such as `clusters`, that has an object in each namespace with such a budget. */
  readonly pdbNamespacesFrom: string;
  /** @param now - Seconds since the Unix epoch. */
  readHealth(list: ListResources, now: number): Promise<StorageHealth>;
  /** Lists the copies of the data that a problem is about. Empty if they are not known. */
  findCopies(
    source: CopySource,
    problem: { readonly part: string; readonly reason: string },
  ): Promise<DataCopy[]>;
  /** What would block a drain forever, and how to permit it. */
  findDrainBlockers?(
    list: ListResources,
    nodeName: string,
    pods: readonly Pod[],
  ): Promise<DrainBlocker[]>;
}

/** Returns `<namespace>/<name>`. */
export const qualifiedName = ({ metadata }: StorageObject) =>
  `${metadata.namespace}/${metadata.name}`;
