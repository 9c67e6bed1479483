/** Reads the PodDisruptionBudgets. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { LabelSelector, Pod } from "../../clients/kubernetes/types.ts";
import type { StorageSystem } from "../../storage/system.ts";
import { storageSystems } from "../../storage/systems.ts";
import { listItems } from "./kubernetes.ts";
import { findStorageSystems, listNamespacesOf } from "./storage/checks.ts";

/** A policy/v1 PodDisruptionBudget. */
export interface Budget {
  readonly metadata: Pick<Pod["metadata"], "name" | "namespace" | "ownerReferences">;
  readonly spec: {
    readonly selector?: LabelSelector;
    readonly unhealthyPodEvictionPolicy?: string;
  };
  readonly status?: {
    readonly disruptionsAllowed: number;
    readonly currentHealthy: number;
    readonly desiredHealthy: number;
    readonly expectedPods?: number;
  };
  /**
   * True if the budget belongs to a storage system, which relaxes the budget once the node is
   * cordoned. This is not a Kubernetes field.
   */
  readonly isOfStorage?: boolean;
}

/**
 * Lists the budgets of all namespaces, and marks the budgets of storage systems. Any user of the
 * cluster can copy a storage system's selector, so a budget is only marked if its namespace also
 * holds that system's own objects.
 *
 * @throws {ClientError} If a request fails.
 */
export async function listBudgets(api: KubernetesClient): Promise<Budget[]> {
  const budgets = await listItems<Budget>(api, "/apis/policy/v1/poddisruptionbudgets");
  const isCandidate = (system: StorageSystem) =>
    budgets.some((each) => hasSelectorOf(system, each));
  if (!storageSystems.some(isCandidate)) return budgets;

  const budgetsOf = async (system: StorageSystem) => {
    const namespaces = await listNamespacesOf(api, system);
    return budgets.filter(
      (each) => hasSelectorOf(system, each) && namespaces.includes(each.metadata.namespace),
    );
  };
  const systems = (await findStorageSystems(api)).filter(isCandidate);
  const ofStorage = (await Promise.all(systems.map(budgetsOf))).flat();
  return budgets.map((budget) => ({ ...budget, isOfStorage: ofStorage.includes(budget) }));
}

const hasSelectorOf = ({ pdbSelectorSubstring }: StorageSystem, { spec }: Budget) =>
  JSON.stringify(spec.selector ?? {}).includes(pdbSelectorSubstring);
