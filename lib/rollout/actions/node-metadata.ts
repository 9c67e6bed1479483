/** Sets the labels and taints that NodeRestriction forbids a worker to set on itself. */

import { isDeepStrictEqual } from "node:util";
import { type KubernetesClient, patchNode } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import {
  metadataIn,
  type NodeMetadata,
  nodeMetadataPatch,
} from "../../machine-config/node-metadata.ts";

/**
 * Returns a worker's declared labels and taints if its config has the same ones, and otherwise
 * undefined. The values are never taken from the config, because a compromised worker can report
 * any config as its own.
 */
export const metadataToApply = (declared: NodeMetadata | undefined, config: string) =>
  isDeepStrictEqual(declared, metadataIn(config)) ? declared : undefined;

/** Sets these labels and taints on a Node. Does nothing if `metadata` is undefined. */
export async function applyNodeMetadata(
  api: KubernetesClient,
  kubeNode: KubernetesNode,
  metadata: NodeMetadata | undefined,
): Promise<void> {
  const patch = metadata && nodeMetadataPatch(metadata, kubeNode);
  if (patch) await patchNode(api, kubeNode.metadata.name, patch);
}
