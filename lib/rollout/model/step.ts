/** The data that a step receives and returns. */
import type { NodeImage, NodeRef, NodeSpec } from "./declared.ts";
import type { Impact, Plan } from "./plan.ts";

/** The part of a node's declaration that the `bootstrap` and `ready` steps need. */
export type NodeEntry = NodeRef & Pick<NodeSpec, "generation" | "paused">;

/** A step's desired state. Pulumi runs the step when this or the cluster's settings change. */
export type StepInput =
  | {
      readonly kind: "repair";
      readonly nodes: readonly NodeSpec[];
      readonly kubernetesVersion: string;
    }
  | { readonly kind: "talos"; readonly node: NodeImage }
  | {
      readonly kind: "kubernetes";
      readonly kubernetesVersion: string;
      /**
       * Whether any control plane node is paused. The upgrade is then skipped, because it cannot
       * leave out a node.
       */
      readonly paused?: boolean;
    }
  | { readonly kind: "config"; readonly node: NodeSpec; readonly kubernetesVersion: string }
  | { readonly kind: "bootstrap"; readonly controlPlane: readonly NodeEntry[] }
  | {
      readonly kind: "ready";
      readonly nodes: readonly NodeEntry[];
      readonly expectsCni: boolean;
      readonly apps: readonly string[];
    }
  | { readonly kind: "backup"; readonly label: string };

/**
 * What the plan made at the start of `pulumi up` allows a step to do. It is computed from the plan,
 * not entered by the user. A step without an approval only checks and records.
 */
export interface Approval {
  /** Unique per run, so that Pulumi runs the step although its input is unchanged. */
  readonly runId: string;
  /** The most disruptive action planned for each node, in the order of the plan. */
  readonly limits: readonly { readonly hostname: string; readonly impact: Impact }[];
  /** The nodes that are not paused. Empty for a new cluster. */
  readonly peers: readonly NodeRef[];
  /** The nodes that get a config change after their upgrade, which new extensions may need. */
  readonly configuredAfterUpgrade?: readonly string[];
  /** By hostname: the IDs of the volumes, kernel modules and sysctls which that change replaces. */
  readonly replacedOsSettings?: Readonly<Record<string, readonly string[] | undefined>>;
  /** Which version upgrades are suspended for the whole cluster. */
  readonly held: Plan["held"];
  /**
   * Problems that need the user's decision. A node's step skips a node that has one, and the
   * `ready` step then fails the run with these messages.
   */
  readonly blocked: Plan["blocked"];
}

/** What a step returns. Pulumi keeps it, and hands it to the step's next run. */
export interface StepRecord {
  /** The ID of the last approval. Pulumi may pass that approval again, and it is then ignored. */
  readonly runId?: string;
  /**
   * The node's generation (the counter that users raise to allow a reinstall) when it was last
   * installed or found running.
   */
  readonly generation?: number;
}
