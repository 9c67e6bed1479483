/** The input of the checks that compare a node's new config with the whole stack. */

import type { Declared, NodeSpec } from "../model/declared.ts";
import { internalAddressesOf } from "../observe/kubernetes.ts";
import { mayHaveJoined, nodeObjectOf, type Observed } from "../observe/observe.ts";

/** A declared node before and after the run. */
export interface NodeConfigs {
  readonly node: NodeSpec;
  /** Undefined unless the machine is configured and answers. */
  readonly active: string | undefined;
  /** The node's config after the run. A paused node keeps its active config. */
  readonly config: string;
  /** Whether the node is, or may be, part of the cluster already. */
  readonly isMember: boolean;
  /** The node's addresses in the stack file and in Kubernetes. The node may have others. */
  readonly addresses: readonly string[];
}

/** A node that joins, or gets another config. */
export interface ConfigEdit extends NodeConfigs {
  /** The other declared nodes. */
  readonly peers: readonly NodeConfigs[];
}

/**
 * Whether a node has yet to be installed. A machine that does not answer counts if the cluster has
 * no Node for it: the program may be about to create it, or it may still be booting.
 */
export function awaitsInstallation(node: NodeSpec, observed: Observed): boolean {
  const state = observed.nodes.get(node.hostname)?.state;
  if (state !== "unreachable") return state === "maintenance";
  return observed.api.state === "ready" && !nodeObjectOf(observed, node);
}

/**
 * Describes a node's config change, with the other nodes' configs. Undefined for a cluster member
 * that keeps its config, or that could not be read.
 */
export function configEditOf(
  node: NodeSpec,
  declared: Declared,
  observed: Observed,
): ConfigEdit | undefined {
  const state = observed.nodes.get(node.hostname)?.state;
  if (state !== "configured" && !awaitsInstallation(node, observed)) return undefined;
  const own = configsOf(node, observed);
  if (own.isMember && own.active === node.machineConfig) return undefined;
  const others = declared.nodes.filter(({ hostname }) => hostname !== node.hostname);
  const peers = others.map((other) => configsOf(other, observed));
  return { ...own, config: node.machineConfig, peers };
}

/** Returns a node's configs before and after the run. */
export function configsOf(node: NodeSpec, observed: Observed): NodeConfigs {
  const machine = observed.nodes.get(node.hostname);
  const active = machine?.state === "configured" ? machine.active : undefined;
  const kubeNode = nodeObjectOf(observed, node);
  return {
    node,
    active,
    config: (node.paused && active) || node.machineConfig,
    isMember: machine?.state === "unreachable" ? kubeNode !== undefined : mayHaveJoined(machine),
    addresses: [node.address, ...(kubeNode ? internalAddressesOf(kubeNode) : [])],
  };
}
