/** The plan: plain data, which can be serialized as JSON. */

import type { Image } from "../../clients/talos/api.ts";
import type { ConfigMode } from "../../machine-config/impact.ts";
import type { RestrictedKey } from "../../machine-config/node-metadata.ts";
import type { NextStep } from "../stop/next-step.ts";
import type { Stop } from "../stop/stop.ts";
import type { NodeRef } from "./declared.ts";
import type { Awaited } from "./stall.ts";

/**
 * One difference between two machine configs. `before` or `after` is absent if that config does not
 * set the path.
 */
export interface ShownChange {
  readonly path: string;
  readonly before?: string;
  readonly after?: string;
  /** When it takes effect. `version` marks an image reference that only reflects an upgrade. */
  readonly effect: "now" | "version" | "next-install" | "next-kubernetes-upgrade";
}

/**
 * The part of a run in which an action happens. In order: repairs of unhealthy nodes, Talos
 * upgrades of the control plane, and config changes (which include the workers' upgrades). The
 * phase `talos` also removes the settings that have to go before a minor upgrade of Kubernetes.
 */
export type Phase = "repair" | "talos" | "config";

/** Something that is done to one node. */
export type Operation =
  /** Sends a machine in maintenance mode its first config, which erases `disk`. */
  | {
      readonly type: "install";
      readonly disk: string;
      readonly reinstall: boolean;
      /** The names of the data on the disk that may be erased. */
      readonly erases?: readonly string[];
      /** Where the machine is now, if not at its declared address. */
      readonly maintenanceAddress?: string;
    }
  /** Corrects the config of a machine that has not managed to install Talos. */
  | { readonly type: "finish-install"; readonly disk: string; readonly error?: string }
  | {
      readonly type: "upgrade";
      readonly from: string;
      readonly to: string;
      readonly isDowngrade?: boolean;
      readonly newSchematic: boolean;
      /**
       * The IDs of the volumes, kernel modules and sysctls that the declared config removes or
       * changes. They need not work with the new image.
       */
      readonly replacedOsSettings?: readonly string[];
    }
  | {
      readonly type: "configure";
      readonly mode: ConfigMode;
      /** Whether it can cut the connection, and is applied in try mode first. */
      readonly tryFirst: boolean;
      readonly changes: readonly ShownChange[];
    }
  /** Replaces a staged config that is not declared, or one that is still in try mode. */
  | { readonly type: "persist" }
  /** Sets the labels and taints that a worker may not set on itself. */
  | { readonly type: "label"; readonly removes: readonly RestrictedKey[] }
  /** Runs the health checks for a change that an earlier run made but did not verify. */
  | { readonly type: "verify" };

/** An operation, with its node and the phase in which it runs. */
export type Action = Operation & { readonly hostname: string; readonly phase: Phase };

/** A problem, and what the user can do about it. */
export interface Problem {
  readonly message: string;
  /** Absent for an error in the user's files, whose message says how to correct it. */
  readonly steps?: readonly NextStep[];
}

/** An entry of a plan's `refusals`, `blocked` or `warnings`. No hostnames means the cluster. */
export interface Finding extends Problem {
  readonly hostnames: readonly string[];
}

/** The images that a node pulls in the `preflight` step. */
export interface NodePulls {
  readonly hostname: string;
  readonly address: string;
  readonly images: readonly PlannedPull[];
}

/** An image, and what it means if its node cannot pull it in advance. */
export interface PlannedPull extends Image {
  /**
   * - `warn`: the run may yet enable the node to pull it, for example with a new registry mirror.
   * - `config-first`: the node's new config may, but the image is needed before that.
   */
  readonly onFailure: "stop" | "warn" | "config-first";
}

/** The changes whose stops are looked for in advance (gates/forecast.ts). */
export interface PreflightScope {
  readonly reboots: readonly NodeRef[];
  /** Present if one of only two etcd members reboots. It says how their number is known. */
  readonly twoMembers?: EtcdMembers["source"];
  /** The nodes that did not answer, and without which the run cannot succeed. */
  readonly absent: readonly NodeRef[];
  /** Whether the run upgrades Kubernetes, which needs every control plane node. */
  readonly upgradesKubernetes?: true;
}

/** Something that would stop a planned change now. */
export interface ForeseenStop extends Awaited {
  readonly stop: Stop;
  /** The name that allows it (config/allow.ts), if it has one. */
  readonly name?: string;
  readonly mayBeRecovering?: boolean;
}

/** What the gates would say about a plan's changes now. */
export interface Forecast {
  readonly stops: readonly ForeseenStop[];
  /** Sentences about what may go wrong, or is unusual, and stops nothing in advance. */
  readonly warnings: readonly string[];
}

/** The members of etcd, whether or not they work. */
export interface EtcdMembers {
  /** The hostname of each member's node, or the address of a member that has never started. */
  readonly names: readonly string[];
  /** `inference` if etcd was not asked or did not answer, so the nodes' states had to tell. */
  readonly source: "etcd" | "inference";
}

/** Why the Kubernetes API is unavailable at the cluster's endpoint for a part of the run. */
export interface ApiInterruption {
  readonly cause:
    | "only-api-server"
    /** One of two etcd members reboots. */
    | "quorum"
    /** The endpoint is a node's own address. */
    | "node-address"
    /** The endpoint is a virtual IP, which can stay on a node while its API server restarts. */
    | "virtual-ip"
    /** The same, if the endpoint's DNS name stands for a virtual IP, which is unknown. */
    | "name-of-virtual-ip";
  /** The nodes whose reboot or restart causes it. */
  readonly hostnames: readonly string[];
}

/** What a run will do. `plan` in plan/plan.ts returns it finished, and nothing changes it later. */
export interface Plan {
  readonly work: Work;
  readonly prevented: Prevented;
  readonly shown: Shown;
}

/** An upgrade of the control plane's components and of kube-proxy. */
export interface PlannedKubernetesUpgrade {
  readonly from: string;
  readonly to: string;
  readonly isDowngrade?: boolean;
  /** The names of the manifests that the upgrade applies again. */
  readonly manifests: readonly string[];
  /** The control plane already runs `to`, and `from` is the version of kube-proxy. */
  readonly onlyKubeProxy?: boolean;
}

/** What runs. plan/steps.ts divides it among the steps. */
export interface Work {
  /** Every machine is in maintenance mode. */
  readonly isNewCluster: boolean;
  /** In the order in which they are carried out. */
  readonly actions: readonly Action[];
  /** Comes between the phases `talos` and `config`. */
  readonly kubernetesUpgrade?: PlannedKubernetesUpgrade;
  /** How many workers change together. Each batch waits for the whole previous batch. */
  readonly workerBatchSize: number;
  /** Pulled after the repairs, and before all other actions. */
  readonly pulls: readonly NodePulls[];
  /** Absent if nothing that can be seen in advance would stop the actions after the repairs. */
  readonly preflight?: PreflightScope;
  /** Whether the `bootstrap` step has to look for etcd's data, and wait for an API server. */
  readonly needsBootstrap: boolean;
  /** The hostname of the node on which a new, empty cluster starts. Without it, none does. */
  readonly bootstrapsOn?: string;
  readonly needsReadinessCheck: boolean;
  /** Whether the run ends with a comparison: it changes a running node, or an earlier run did. */
  readonly needsComparison: boolean;
  /** The workers without an action whose labels and taints cannot be compared yet. */
  readonly labeledLater: readonly string[];
}

/** What prevents the run, or a part of it. */
export interface Prevented {
  /** Unsafe or invalid changes. Any of them stops the run before it changes anything. */
  readonly refusals: readonly Finding[];
  /** These need the user's decision. The run does everything else, and then fails. */
  readonly blocked: readonly Finding[];
  /** Which version upgrades are suspended for the whole cluster. `blocked` says why. */
  readonly held: { readonly talos: boolean; readonly kubernetes: boolean };
}

/** What is only shown to the user. No step reads it. */
interface Shown {
  /** What the declaration was compared with: the cluster, or the inputs that Pulumi recorded. */
  readonly comparedWith: "cluster" | "record";
  readonly etcdMembers: EtcdMembers;
  /** The newest etcd snapshot is recent enough for an upgrade, which then takes none. */
  readonly hasRecentSnapshot: boolean;
  readonly apiInterruption?: ApiInterruption;
  readonly paused: readonly PausedNode[];
  readonly unread: readonly UnreadNode[];
  /** Running nodes of which Pulumi has no record, and that need no change. */
  readonly adopted: readonly string[];
  /** Nodes and apps that are no longer declared. They keep running. */
  readonly unmanaged: readonly string[];
  readonly warnings: readonly Finding[];
  /** What is unhealthy now, and what would stop the run, as text. Only a preview with work has it. */
  readonly forecast: readonly string[];
}

/** A paused node, and its pending operations. */
export interface PausedNode {
  readonly hostname: string;
  readonly missing: readonly Operation[];
  /** What is unknown about the node, or would prevent its operations once it is unpaused. */
  readonly notes?: readonly Problem[];
}

/** An unpaused node that a preview could not read, with the most that may happen to it. */
export interface UnreadNode {
  readonly hostname: string;
  readonly impact: Impact;
  /** The changes since its recorded state. Empty if there are none, or if that is unknown. */
  readonly actions: readonly Action[];
}

/** From the least to the most disruptive. */
export const impacts = ["none", "live", "restart", "reboot", "upgrade", "install"] as const;

/** How disruptive an operation is. */
export type Impact = (typeof impacts)[number];

/** Classifies an operation by how disruptive it is. */
export function impactOf(operation: Operation): Impact {
  switch (operation.type) {
    case "install":
    case "finish-install":
      return "install";
    case "upgrade":
      return "upgrade";
    case "configure":
      return operation.mode;
    default:
      return "none";
  }
}

/** Whether `impact` is more disruptive than `limit`. */
export const exceeds = (impact: Impact, limit: Impact) =>
  impacts.indexOf(impact) > impacts.indexOf(limit);

/** The highest of these impacts, or `none` for an empty list. */
export const mostDisruptive = (all: readonly Impact[]) =>
  all.reduce((most, impact) => (exceeds(impact, most) ? impact : most), "none");

/** Whether an operation reboots a running node. */
export const reboots = (operation: Operation) =>
  ["reboot", "upgrade"].includes(impactOf(operation));

/** What a Kubernetes upgrade may change, from the least to the most. */
export const kubernetesScopes = ["none", "kube-proxy", "control-plane"] as const;

/** What a Kubernetes upgrade changes. `control-plane` includes kube-proxy. */
export type KubernetesScope = (typeof kubernetesScopes)[number];

/** Classifies a plan's Kubernetes upgrade. */
export function kubernetesScopeOf({
  kubernetesUpgrade,
}: Pick<Work, "kubernetesUpgrade">): KubernetesScope {
  if (!kubernetesUpgrade) return "none";
  return kubernetesUpgrade.onlyKubeProxy ? "kube-proxy" : "control-plane";
}

/** Creates a finding that concerns no particular node. */
export const aboutCluster = (problem: string | Problem): Finding => ({
  hostnames: [],
  ...(typeof problem === "string" ? { message: problem } : problem),
});

/** The stop of a run whose plan has these blocked findings. */
export const blockedStopOf = (blocked: readonly Finding[]): Stop => ({
  code: "blocked",
  facts: blocked.map(({ hostnames, message }) => `${hostnames.join(", ")}: ${message}`),
  steps: blocked.flatMap(({ steps = [] }) => steps),
});
