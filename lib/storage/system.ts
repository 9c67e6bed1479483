/**
 * The interface to storage systems that replicate data across nodes. To support another system:
 *
 * 1. Implement `StorageSystem` in a file of this folder, and add it to the list in systems.ts.
 * 2. If no `StorageConditionType` fits its problems, add one, and describe it in
 *    rollout/model/conditions.ts.
 * 3. Run `npm run generate:schema` and `npm run generate:reference`, and update the guides.
 *
 * That is only enough for a system like the present ones, which reports its health in the custom
 * resources of one API group, and protects its data with PodDisruptionBudgets. For any other system,
 * such as LINSTOR, this interface and its callers in rollout/observe/ have to change too.
 */
import type { KubernetesClient } from "../clients/kubernetes/client.ts";
import type { LabelSelector, Pod } from "../clients/kubernetes/types.ts";
import type { DataSource, KnownData } from "./data.ts";
import type { ListResources } from "./objects.ts";

/** The conditions that storage systems report. rollout/model/conditions.ts describes them. */
export type StorageConditionType =
  | "VolumeReplicated"
  | "RebuildsFinished"
  | "VolumesAvailable"
  | "CephCheckPassed"
  | "StatusCurrent"
  | "InstancesReady";

/** A condition of a storage system that is not True. `readStorage` adds the system's name. */
export interface StorageProblem {
  readonly type: StorageConditionType;
  /** The default is False. */
  readonly status?: "Unknown";
  /** An identifier for the cause, such as `Rebuilding`. */
  readonly reason: string;
  readonly message: string;
  /** How many replicas or volumes are affected. An override's limit is compared with it. */
  readonly count?: number;
  /** The volume or cluster that it is about, unless it is about the whole system. */
  readonly part?: string;
  /** The work that is left, if the system reports that. It falls during a recovery. */
  readonly remaining?: number;
  /** How much data there is, in the unit of `remaining`. */
  readonly total?: number;
  /** Whether the current status alone suggests that the problem will clear by itself. */
  readonly mayBeRecovering?: boolean;
  /** `no-wait` is for permanent problems, which are only reported. See rollout/model/stall.ts. */
  readonly waitPolicy: "until-stalled" | "no-wait";
  /** How long a healthy recovery may show no progress, for example before it starts. */
  readonly delaySeconds?: number;
  /** Set if the system's budgets close at the first drain, and stay closed while this lasts. */
  readonly blocksSecondDrain?: DrainBlocker;
}

/** What would keep a drain from ever finishing. */
export interface DrainBlocker {
  readonly fact: string;
  /** A sentence that says how to permit the drain. */
  readonly remedy: string;
}

/** Why a storage system's disruption budget is closed. The remedy says how to see the details. */
export interface Refusal extends DrainBlocker {
  /** As in `StorageProblem`. `Infinity` if the system is at work, but shows no progress. */
  readonly delaySeconds: number;
}

/** The fields of a PodDisruptionBudget by which a storage system recognizes it. */
export interface StorageBudget {
  readonly metadata: Pick<Pod["metadata"], "name" | "namespace">;
  readonly spec: { readonly selector?: LabelSelector };
}

/** The PodDisruptionBudgets with which a storage system protects its data. */
interface StorageBudgets {
  /** Whether a budget has the selector of one of them. */
  matches(budget: StorageBudget): boolean;
  /** A resource, such as `clusters`, that has an object in each namespace with such a budget. */
  readonly namespacesFrom: string;
  /**
   * Whether a closed budget only waits for its node to be cordoned. phoebe waits for such a budget
   * during the drain, and for any other budget before the cordon.
   */
  needsCordon(list: ListResources, budget: StorageBudget): Promise<boolean>;
  /** Explains why a budget refuses an eviction from a node. */
  explain(list: ListResources, budget: StorageBudget, nodeName: string): Promise<Refusal>;
  /** Returns the database that has to switch to another primary before a budget allows a drain. */
  switchoverOf?(budget: StorageBudget): string | undefined;
}

/** What a drain does with a node's pods. Those that stay go down with the node. */
export type DrainPlan = { readonly evicted: readonly Pod[]; readonly staying: readonly Pod[] } & (
  | {
      /** The usual drain. It evicts all pods, so that every disruption budget is respected. */
      readonly kind: "full";
      /** Lists the pods that can start on no other node, such as those with a local volume. */
      listPinned(): Promise<readonly Pod[]>;
    }
  /**
   * The user has cordoned the node, so an evicted pod could not return. Only the pods that can run
   * on another node are evicted.
   */
  | { readonly kind: "no-return" }
  /**
   * No other node accepts all kinds of pods, as with a cluster's only worker. Only the pods of
   * ReplicaSets and StatefulSets that can run on another node are evicted. Any other controller may
   * bind its pods to their node, as Longhorn does.
   */
  | { readonly kind: "no-room" }
);

/** A replica, a database instance or a Ceph daemon. */
export type DataCopy =
  { readonly pod: Pod } | { readonly nodeName: string | undefined; readonly works: boolean };

/** Copies that stand in for each other, such as the replicas of a volume. */
interface CopyGroup {
  /** Identifies the group in a message, such as `the replicas of media/library`. */
  readonly name: string;
  readonly copies: readonly DataCopy[];
}

/** Where `findCopies` and `listCopies` read from. */
export interface CopySource {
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

/**
 * The override that accepts a storage system's problems, as a row of the table in
 * config/overrides.ts. A problem's override is `<system's name in lower case>/<part>=<count>`.
 */
interface StorageOverride {
  readonly form: string;
  readonly example: string;
  /** Matches what follows the first slash. */
  readonly pattern: RegExp;
  /** The description in the reference, without its last full stop. */
  readonly allows: string;
  /** Whether the stack file accepts the override. A pattern selects the overrides that it accepts. */
  readonly mayBePermanent: boolean | RegExp;
}

/** Everything that phoebe knows about one storage system. */
export interface StorageSystem {
  readonly name: string;
  readonly group: string;
  readonly version: string;
  readonly override: StorageOverride;
  /** What using the override risks. It completes "To continue anyway, which …". */
  readonly overrideRisk: string;
  /**
   * Matches the CSI drivers that this system's checks cover. A run reboots only one node beside
   * a driver that nothing checks. Empty if the system has no driver of its own.
   */
  readonly csiDrivers: readonly RegExp[];
  /** A label of the pods that `readHealth` covers, so that they do not also count as a workload. */
  readonly checkedPodLabel?: string;
  /** For how long after a node's disruption the reported health may not show that disruption. */
  readonly statusLagSeconds: number;
  readonly budgets: StorageBudgets;
  /** @param now - Seconds since the Unix epoch. */
  readHealth(
    list: ListResources,
    now: number,
    api: Pick<KubernetesClient, "get">,
  ): Promise<StorageHealth>;
  /** Lists the copies of the data that a problem is about. Empty if they are not known. */
  findCopies(
    source: CopySource,
    problem: { readonly part: string; readonly reason: string },
  ): Promise<DataCopy[]>;
  /** Lists the copies of all data, which show a failure even after a drain has degraded storage. */
  listCopies(source: CopySource): Promise<CopyGroup[]>;
  /** Lists the system's data on the nodes, so that a wipe does not erase a last copy. */
  readData(source: DataSource): Promise<KnownData>;
  /** What would block a drain forever, and how to permit it. */
  findDrainBlockers?(
    list: ListResources,
    nodeName: string,
    pods: DrainPlan,
  ): Promise<DrainBlocker[]>;
}
