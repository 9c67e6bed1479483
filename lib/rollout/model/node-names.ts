/**
 * Matches declared nodes with their Kubernetes Node objects. Only the Node's name is used, which
 * the stack declares. A Node's addresses and labels are not trusted, because its kubelet writes
 * them.
 */

import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import type { NodeRef } from "./declared.ts";

type NamedNode = Pick<NodeRef, "hostname" | "nodeName">;

/** The expected name of a declared node's Node object. The kubelet may append a domain to it. */
export const nodeNameOf = ({ hostname, nodeName }: NamedNode) => nodeName ?? hostname;

const withoutDomain = (nodeName: string) => nodeName.split(".")[0] as string;

/** Finds the Node object of a declared node. Undefined if there is none. */
export function findNode(kubeNodes: readonly KubernetesNode[], node: NamedNode) {
  return (
    kubeNodes.find(({ metadata }) => metadata.name === nodeNameOf(node)) ??
    kubeNodes.find(({ metadata }) => withoutDomain(metadata.name) === nodeNameOf(node))
  );
}

/** Selects the Node objects that belong to none of the declared nodes. */
export function findUndeclaredNodes(
  kubeNodes: readonly KubernetesNode[],
  nodes: readonly NamedNode[],
): KubernetesNode[] {
  const declared = new Set(nodes.map((node) => findNode(kubeNodes, node)));
  return kubeNodes.filter((kubeNode) => !declared.has(kubeNode));
}

/** Translates a Node's name, as found in a pod or a volume, into the declared node's hostname. */
export const hostnameOfNode = (nodes: readonly NamedNode[], name: string) =>
  nodes.find(({ nodeName }) => nodeName === name)?.hostname ?? withoutDomain(name);
