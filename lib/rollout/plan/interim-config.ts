/** The configs that a node gets while the cluster does not run the declared Kubernetes yet. */

import { keepKubernetesVersions } from "../../machine-config/kubernetes-versions.ts";
import type { NodeSpec } from "../model/declared.ts";
import { mayDowngrade } from "../validation/downgrade.ts";
import type { PlanInputs } from "../validation/inputs.ts";

/** Stands for the active config of a node that has not joined, and so has no versions to keep. */
export const noConfig = "";

/**
 * Returns the declared config, but with the Kubernetes versions that run now. A version that is
 * being downgraded is not kept: it may be the fault, and `upgrade-k8s` needs a working API server.
 */
export function withRunningVersions(node: NodeSpec, active: string, inputs: PlanInputs): string {
  const { outdatedKubernetes, postponed, allow } = inputs;
  if (!outdatedKubernetes) return node.machineConfig;
  const isDowngraded = (running: string, declared: string) =>
    !postponed.kubernetes && mayDowngrade("Kubernetes", running, declared, allow);
  return keepKubernetesVersions(node.machineConfig, active, outdatedKubernetes, isDowngraded);
}

/** Returns the config that the node should have at the end of this run. */
export function finalConfig(node: NodeSpec, active: string, inputs: PlanInputs): string {
  return inputs.postponed.kubernetes
    ? withRunningVersions(node, active, inputs)
    : node.machineConfig;
}
