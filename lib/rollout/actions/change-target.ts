/** The node that is about to be changed, and the situation in which its change was planned. */

import type { RunReboots } from "../gates/select.ts";
import type { NodeRef, NodeSpec } from "../model/declared.ts";
import { isUnverified } from "../model/node-state.ts";
import type { NodePulls } from "../model/plan.ts";
import type { Batch } from "../model/step.ts";
import type { ConfiguredNode, Observed } from "../observe/observe.ts";
import { mayHaveJoined, nodeObjectOf } from "../observe/observe.ts";

/** The situation in which a node is changed. change.ts says what follows from each. */
export type Situation =
  /** The Kubernetes API is ready, and the node's last change has passed verification. */
  | "settled"
  /** The Kubernetes API is ready, and an earlier run has left the node unverified. */
  | "unverified"
  /** No API server is known to be ready. The cause may be this computer's connection. */
  | "api-unreachable"
  /** Talos itself reports every API server as down. */
  | "api-down"
  /** The machine has not joined the cluster, so nothing depends on it. */
  | "not-joined";

/** The node to change, and its state at the time when the change was planned. */
export interface ChangeTarget {
  readonly node: NodeSpec;
  readonly observedNode: ConfiguredNode;
  readonly situation: Situation;
  /** Whether the node's next task replaces its image. */
  readonly isUpgradedNext?: boolean;
  /** The images that the `preflight` step was to pull on the node. */
  readonly pulls?: NodePulls;
  /** The declared nodes that are not paused. */
  readonly peers: readonly NodeRef[];
  /** Whether the run's plan has an upgrade of Kubernetes. */
  readonly isInKubernetesUpgrade?: boolean;
  /** Whether the run creates the cluster. */
  readonly isNewCluster?: boolean;
  /** Undefined outside a rollout: in a new cluster, and during a restore. */
  readonly batch: Batch | undefined;
  readonly runReboots?: RunReboots;
  /** Present in the `repair` step, which may postpone the verdict on the node. */
  readonly otherRepairs?: OtherRepairs;
}

/** What a run has yet to repair after a node. */
export interface LaterRepairs {
  /** The hostnames of the nodes that the `repair` step has yet to revert or fix. */
  readonly next: readonly string[];
  /** Whether a downgrade of Kubernetes follows that step. */
  readonly precedesDowngrade: boolean;
}

/** The other nodes of the `repair` step. */
export interface OtherRepairs extends LaterRepairs {
  /** The nodes that come earlier in the step, and whose repair is a reboot or an upgrade. */
  readonly rebooted: readonly NodeRef[];
  /** The nodes whose verdict is postponed. */
  readonly postponed: readonly NodeRef[];
}

/** Determines a configured node's situation from an observation. */
export function situationOf(node: NodeRef, observed: Observed): Situation {
  if (!mayHaveJoined(observed.nodes.get(node.hostname))) return "not-joined";
  if (observed.api.state === "down") return "api-down";
  if (observed.api.state !== "ready") return "api-unreachable";
  return isUnverified(nodeObjectOf(observed, node)) ? "unverified" : "settled";
}

/** Whether a change can use the Kubernetes API, for the lease, the baseline and the node's record. */
export const hasApi = (situation: Situation) =>
  situation === "settled" || situation === "unverified";
