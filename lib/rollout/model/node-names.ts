/**
 * Says which Kubernetes Node belongs to which node. Only the Node's name decides that, and the stack
 * declares the name. A Node's addresses and labels are no evidence, because its kubelet writes them.
 */

import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import type { NodeRef } from "./declared.ts";

type NamedNode = Pick<NodeRef, "hostname" | "nodeName">;

/** The name of a node's Node, unless its kubelet adds a domain to the hostname. */
export const nodeNameOf = ({ hostname, nodeName }: NamedNode) => nodeName ?? hostname;

const withoutDomain = (nodeName: string) => nodeName.split(".")[0] as string;

/** Finds a node's Node. Undefined if it has none. */
export function findNode(kubeNodes: readonly KubernetesNode[], node: NamedNode) {
  return (
    kubeNodes.find(({ metadata }) => metadata.name === nodeNameOf(node)) ??
    kubeNodes.find(({ metadata }) => withoutDomain(metadata.name) === nodeNameOf(node))
  );
}

/** Selects the Nodes that belong to none of these nodes. */
export function findUndeclaredNodes(
  kubeNodes: readonly KubernetesNode[],
  nodes: readonly NamedNode[],
): KubernetesNode[] {
  const declared = new Set(nodes.map((node) => findNode(kubeNodes, node)));
  return kubeNodes.filter((kubeNode) => !declared.has(kubeNode));
}

/** Translates the name of a Node, as a pod or a volume has it, into the hostname of its node. */
export const hostnameOfNode = (nodes: readonly NamedNode[], name: string) =>
  nodes.find(({ nodeName }) => nodeName === name)?.hostname ?? withoutDomain(name);
