/** The units in which a node's work is planned. */

import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { isOlder } from "../../util/versions.ts";
import type { Baseline } from "../model/baseline.ts";
import { isControlPlane, type NodeSpec } from "../model/declared.ts";
import type { Action, Phase } from "../model/plan.ts";
import type { ConfiguredNode } from "../observe/observe.ts";
import type { PlanInputs } from "../validation/inputs.ts";

/** An installed node, with everything that its plan depends on. */
export interface Situation extends PlanInputs {
  readonly node: NodeSpec;
  readonly machine: ConfiguredNode;
  readonly kubeNode: KubernetesNode | undefined;
  /** Undefined unless a rollout is unfinished and the Kubernetes API answers. */
  readonly baseline: Baseline | undefined;
  /** The change of the node's Talos image, if the run makes such a change. */
  readonly upgrade: Upgrade | undefined;
  /** Whether the kernel modules and the extensions' documents change together with that image. */
  readonly imageBringsSettings: boolean;
}

/** A state that a node passes on the way to its declared one. node.ts decides how it gets there. */
export interface Stage {
  readonly type: "upgrade" | "config" | "reboot" | "verify";
  readonly phase: Phase;
  /** The config that the node has afterwards, with secrets. */
  readonly config: string;
}

/** An action and its config. The plan has only the action, because the config holds secrets. */
export interface Task {
  readonly action: Action;
  /** The config that the node has afterwards, with secrets. */
  readonly config: string;
}

/** Returns a task for the phase `repair`, which comes first. */
export const repairTask = (action: Action, config: string): Task => ({
  action: { ...action, phase: "repair" },
  config,
});

/** The fields that every action has. `repairTask` moves an action to the earlier phase. */
export const inApplyPhase = ({ hostname }: NodeSpec) => ({ hostname, phase: "apply" }) as const;

/** An action that replaces a node's Talos image. */
export type Upgrade = Extract<Action, { type: "upgrade" }>;

/** Returns the action that takes a node from this Talos version to the declared version. */
export const upgradeAction = (node: NodeSpec, from: string): Upgrade => ({
  hostname: node.hostname,
  phase: isControlPlane(node) ? "upgrade" : "apply",
  type: "upgrade",
  from,
  to: node.talosVersion,
  ...(isOlder(node.talosVersion, from) && { isDowngrade: true }),
});
