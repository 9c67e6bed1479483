/** What the plan of one node is made from. */
import type { Declared, NodeRef } from "../model/declared.ts";
import { nodeStateOf } from "../model/node-state.ts";
import type { Prevented } from "../model/plan.ts";
import { nodeObjectOf, type Observed } from "../observe/observe.ts";

/** What a node's plan depends on besides its declaration. */
export interface PlanInputs extends Pick<Declared, "findPatch" | "isoUrls"> {
  readonly observed: Observed;
  /** The control plane's oldest Kubernetes version, unless all of it runs the declared one. */
  readonly outdatedKubernetes: string | undefined;
  readonly held: Prevented["held"];
  /** All that the user allows (config/allow.ts). */
  readonly allow: readonly string[];
  /** Those of them that `PHOEBE_ALLOW` names, which advice has to keep. */
  readonly allowedForRun: readonly string[];
  /** The versions that a downgrade of all nodes has to name, so that each message lists them all. */
  readonly revertible?: readonly string[];
  /** The node's generation, as Pulumi last recorded it. */
  readonly recordedGeneration?: number;
}

/** The generation with which a node was last installed. Zero if nothing records an installation. */
export function installedGenerationOf(node: NodeRef, inputs: PlanInputs): number {
  const kubeNode = nodeObjectOf(inputs.observed, node);
  return Math.max(kubeNode ? nodeStateOf(kubeNode).generation : 0, inputs.recordedGeneration ?? 0);
}
