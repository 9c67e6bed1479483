/** Finds the nodes that have no room for a test pod. */

import type { KubernetesNode, Pod } from "../../clients/kubernetes/types.ts";
import type { NodeRef } from "../model/declared.ts";
import { findNode } from "../model/node-names.ts";
import { allocatableOf } from "./kubernetes.ts";

/**
 * Selects the nodes that run as many pods as their kubelets admit. A test pod requests neither CPU
 * nor memory, so nothing else keeps it out.
 *
 * @param pods - The pods that have not ended.
 */
export function findFullNodes<Node extends NodeRef>(
  nodes: readonly Node[],
  kubeNodes: readonly KubernetesNode[],
  pods: readonly Pod[],
): Node[] {
  const byNode = Map.groupBy(pods, ({ spec }) => spec.nodeName);
  return nodes.filter((node) => {
    const kubeNode = findNode(kubeNodes, node);
    if (!kubeNode) return false;
    const count = byNode.get(kubeNode.metadata.name)?.length ?? 0;
    return count >= (allocatableOf(kubeNode).pods ?? Infinity);
  });
}
