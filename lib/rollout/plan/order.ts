/** Puts the nodes' tasks into the order in which a run carries them out. */

import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { isFailing } from "../model/conditions.ts";
import { isControlPlane, type NodeRef } from "../model/declared.ts";
import { hasOurCordon, isUnverified } from "../model/node-state.ts";
import type { Action } from "../model/plan.ts";
import { baselineIn, type ConfiguredNode, nodeObjectOf } from "../observe/observe.ts";
import type { PlanInputs } from "../validation/inputs.ts";
import { observedFaultsOf } from "./faults.ts";
import type { PlannedNode } from "./node.ts";

/** Lists the tasks of these nodes as actions, in the order of the run. */
export function orderActions(planned: readonly PlannedNode[], inputs: PlanInputs): Action[] {
  const changes = baselineIn(inputs.observed)?.changes ?? [];
  const ranked = planned.flatMap(({ node, tasks }) =>
    tasks.map(({ operation, phase }) => {
      const action: Action = { ...operation, hostname: node.hostname, phase };
      const category = categoryOf(action, node, inputs);
      return {
        action,
        rank: actionOrder.indexOf(category),
        // Reverts undo the most recent change first, because the safety checks before the other
        // reverts may only pass after that.
        recency:
          category === "other repair"
            ? changes.findLastIndex(({ hostname }) => hostname === node.hostname)
            : 0,
        roleRank: isControlPlane(node) ? 0 : 1,
      };
    }),
  );
  return ranked
    .sort((a, b) => a.rank - b.rank || b.recency - a.recency || a.roleRank - b.roleRank)
    .map(({ action }) => action);
}

/** The order of a run's actions. Each repair precedes the repairs that depend on its success. */
const actionOrder = [
  // Verifying a healthy node needs nothing else, and removes its cordon.
  "verify healthy",
  // Reinstalls and the other repairs need a healthy etcd. Cordoned nodes keep storage degraded.
  "repair etcd and cordoned",
  "repair etcd",
  "reinstall",
  // Other nodes wait for a faulty node if its last change is unverified, or its kubelet does not
  // work. See gates/peers.ts.
  "repair unhealthy and cordoned",
  "repair awaited",
  "repair cordoned",
  "repair unhealthy",
  "verify unhealthy",
  "other repair",
  // The Talos upgrades of the control plane.
  "talos",
  // Config changes, new nodes, and the Talos upgrades of the workers.
  "config",
] as const;
type ActionCategory = (typeof actionOrder)[number];

function categoryOf({ phase, type }: Action, node: NodeRef, inputs: PlanInputs): ActionCategory {
  if (phase !== "repair") return phase;
  if (type === "install" || type === "finish-install") return "reinstall";
  const hasFault = observedFaultsOf(node, inputs).length > 0;
  if (type === "verify") return hasFault ? "verify unhealthy" : "verify healthy";
  const observedNode = inputs.observed.nodes.get(node.hostname) as ConfiguredNode;
  return repairCategoryOf(observedNode, nodeObjectOf(inputs.observed, node), hasFault);
}

function repairCategoryOf(
  { details }: ConfiguredNode,
  kubeNode: KubernetesNode | undefined,
  hasFault: boolean,
): ActionCategory {
  const { conditions = [] } = details ?? {};
  const isCordoned = hasOurCordon(kubeNode);
  if (isFailing(conditions, "ServiceRunning", "etcd"))
    return isCordoned ? "repair etcd and cordoned" : "repair etcd";
  if (isCordoned) return hasFault ? "repair unhealthy and cordoned" : "repair cordoned";
  if (!hasFault) return "other repair";
  const isAwaited =
    isUnverified(kubeNode) ||
    isFailing(conditions, "ServiceHealthy", "kubelet") ||
    isFailing(conditions, "NodeReady");
  return isAwaited ? "repair awaited" : "repair unhealthy";
}
