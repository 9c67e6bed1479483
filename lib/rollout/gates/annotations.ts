/** Stops a run or an operation at annotations that were altered after the plan, or without a plan. */
import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import type { ReadContext } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { blockedStopOf } from "../model/finding.ts";
import { findNode } from "../model/node-names.ts";
import { getNode } from "../observe/kubernetes.ts";
import { StopError } from "../stop/error.ts";
import { findAnnotationDrift } from "../validation/annotations.ts";

/**
 * Checks that the annotations of these nodes are as phoebe wrote them.
 *
 * @throws {StopError} Names each node whose annotations were altered, unless its drift is allowed.
 */
export function assertAnnotationsIntact(
  { overrides }: ReadContext,
  nodes: readonly NodeRef[],
  kubeNodes: readonly KubernetesNode[],
): void {
  const findings = nodes.flatMap((node) =>
    findAnnotationDrift(node, findNode(kubeNodes, node), overrides.allow),
  );
  if (findings.length > 0) throw new StopError(blockedStopOf(findings));
}

/**
 * Reads a Node in order to update its annotations. Undefined if the node has no Node.
 *
 * @throws {StopError} If the annotations were altered, because an update would hide that.
 */
export async function getIntactNode(context: ReadContext, api: KubernetesClient, node: NodeRef) {
  const kubeNode = await getNode(api, node);
  if (kubeNode) assertAnnotationsIntact(context, [node], [kubeNode]);
  return kubeNode;
}
