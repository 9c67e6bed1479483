/** Refuses an edit whose taints leave no node for a pod without tolerations. */

import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import {
  controlPlaneTaint,
  isSchedulable,
  metadataIn,
} from "../../machine-config/node-metadata.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { lastingTaintsOf } from "../health/room.ts";
import { type Declared, hostnamesOf, isControlPlane, type NodeSpec } from "../model/declared.ts";
import { aboutNodes, type Finding, refusal } from "../model/finding.ts";
import { hasManualCordon } from "../model/node-state.ts";
import { isNodeReady } from "../observe/kubernetes.ts";
import { nodeObjectOf, type Observed } from "../observe/observe.ts";
import { edit } from "../stop/remedy.ts";

/** Lists the keys of a config's taints that keep pods away. */
function taintsIn(node: NodeSpec, config: string): string[] {
  const isReserved = isControlPlane(node) && !isSchedulable(documentsIn(config));
  const own = Object.entries(metadataIn(config).taints)
    .filter(([, text]) => !text.endsWith("PreferNoSchedule"))
    .map(([key]) => key);
  return [...own, ...(isReserved ? [controlPlaneTaint] : [])];
}

/**
 * Compares the nodes that accept an ordinary pod now with those that will after the run. No test
 * would notice that none is left, because a taint leaves the running pods alone.
 */
export function findLastNodeTainted({ nodes }: Declared, observed: Observed): Finding[] {
  if (observed.api.state !== "ready") return [];
  const keysOf = (kubeNode: KubernetesNode) => lastingTaintsOf(kubeNode).map(({ key }) => key);
  const isUsable = (kubeNode: KubernetesNode) =>
    isNodeReady(kubeNode) && !hasManualCordon(kubeNode);
  const editOf = (node: NodeSpec) => {
    const machine = observed.nodes.get(node.hostname);
    const active = machine?.state === "configured" ? taintsIn(node, machine.active) : [];
    const isEdited = !node.paused && machine?.state !== "unreachable";
    const declared = isEdited ? taintsIn(node, node.machineConfig) : active;
    const added = declared.filter((key) => !active.includes(key));
    return { added, removed: active.filter((key) => !declared.includes(key)), declared };
  };
  const willAccept = (node: NodeSpec) => {
    const { added, removed, declared } = editOf(node);
    const kubeNode = nodeObjectOf(observed, node);
    if (!kubeNode) return !node.paused && declared.length === 0;
    const isFree = added.length === 0 && keysOf(kubeNode).every((key) => removed.includes(key));
    return isFree && isUsable(kubeNode);
  };

  const accepting = observed.api.nodes.filter((each) => keysOf(each).length === 0);
  const declared = new Map(nodes.map((node) => [nodeObjectOf(observed, node), node]));
  const hasUndeclared = accepting.some((each) => !declared.has(each) && isUsable(each));
  const tainted = accepting
    .flatMap((each) => declared.get(each) ?? [])
    .filter((node) => editOf(node).added.length > 0);
  if (tainted.length === 0 || hasUndeclared || nodes.some(willAccept)) return [];
  const keys = [...new Set(tainted.flatMap((node) => editOf(node).added))].join(", ");
  const finding = refusal(
    "all-nodes-tainted",
    `with the taint ${keys}, no node would accept a pod that does not tolerate it`,
    edit("Give the taint only to the nodes that it is meant for."),
  );
  return [aboutNodes(hostnamesOf(tainted), finding)];
}
