/**
 * Finds what may keep `kubectl drain` from finishing on a node.
 *
 * @see https://kubernetes.io/docs/concepts/scheduling-eviction/api-eviction/
 */

import pMap from "p-map";
import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode, Pod } from "../../clients/kubernetes/types.ts";
import type { NodeRef } from "../model/declared.ts";
import { isPodReady } from "../model/pods.ts";
import { findNode, isNodeReady, listItems, listPodsOn } from "./kubernetes.ts";
import { storageSystems } from "./storage/checks.ts";

/** A reason why a pod cannot be evicted now. Names are `namespace/name`. */
export type EvictionObstacle =
  | { readonly type: "exhausted-budget"; readonly budget: string }
  /** Kubernetes never evicts such a pod. */
  | { readonly type: "several-budgets"; readonly budgets: readonly string[] }
  | { readonly type: "no-controller"; readonly pod: string };

/** A policy/v1 PodDisruptionBudget. */
export interface Budget {
  readonly metadata: { readonly name: string; readonly namespace: string };
  readonly spec: {
    readonly selector?: {
      readonly matchLabels?: Record<string, string>;
      readonly matchExpressions?: { key: string; operator: string; values?: string[] }[];
    };
    readonly unhealthyPodEvictionPolicy?: string;
  };
  readonly status?: { disruptionsAllowed: number; currentHealthy: number; desiredHealthy: number };
}

/** Lists the budgets of all namespaces. */
export const listBudgets = (api: KubernetesClient) =>
  listItems<Budget>(api, "/apis/policy/v1/poddisruptionbudgets");

/** Reads the obstacles, by hostname, on those of the nodes that are drained before a reboot. */
export async function readEvictionObstacles(
  api: KubernetesClient,
  kubeNodes: readonly KubernetesNode[],
  nodes: readonly NodeRef[],
): Promise<Map<string, EvictionObstacle[]>> {
  const drained = nodes.flatMap((node) => {
    const kubeNode = findNode(kubeNodes, node);
    const isDrained =
      kubeNode &&
      isNodeReady(kubeNode) &&
      kubeNodes.some((other) => canAcceptPods(other, kubeNode));
    return isDrained ? [{ hostname: node.hostname, name: kubeNode.metadata.name }] : [];
  });
  const budgets = drained.length > 0 ? await listBudgets(api) : [];
  const entries = await pMap(
    drained,
    async ({ hostname, name }) =>
      [hostname, findEvictionObstacles(await listPodsOn(api, name), budgets)] as const,
    { concurrency: 8 },
  );
  return new Map(entries);
}

/** Lists the obstacles to evicting one node's pods, each once. */
export function findEvictionObstacles(
  pods: readonly Pod[],
  budgets: readonly Budget[],
): EvictionObstacle[] {
  const all = pods.flatMap((pod) => obstaclesOf(pod, budgets));
  return [...new Map(all.map((obstacle) => [JSON.stringify(obstacle), obstacle])).values()];
}

const idOf = ({ metadata }: Pod | Budget) => `${metadata.namespace}/${metadata.name}`;

function obstaclesOf(pod: Pod, budgets: readonly Budget[]): EvictionObstacle[] {
  const { metadata, status } = pod;
  const controller = metadata.ownerReferences?.find((owner) => owner.controller);
  const isLeftAlone =
    controller?.kind === "DaemonSet" || metadata.annotations?.["kubernetes.io/config.mirror"];
  if (isLeftAlone || status.phase === "Succeeded" || status.phase === "Failed") return [];
  if (!controller) return [{ type: "no-controller", pod: idOf(pod) }];
  if (status.phase === "Pending" || metadata.deletionTimestamp) return [];

  const covering = budgets.filter((budget) => covers(budget, pod) && !opensOnCordon(budget));
  if (covering.length > 1) return [{ type: "several-budgets", budgets: covering.map(idOf) }];
  return covering
    .filter((budget) => refusesEviction(budget, pod))
    .map((budget) => ({ type: "exhausted-budget", budget: idOf(budget) }));
}

/** Storage operators relax their own budgets once the node is cordoned. */
const opensOnCordon = ({ spec }: Budget) =>
  storageSystems.some(({ pdbSelectorSubstring }) =>
    JSON.stringify(spec.selector).includes(pdbSelectorSubstring),
  );

function covers({ metadata, spec: { selector } }: Budget, pod: Pod): boolean {
  if (!selector || metadata.namespace !== pod.metadata.namespace) return false;
  const labels = pod.metadata.labels ?? {};
  return (
    Object.entries(selector.matchLabels ?? {}).every(([key, value]) => labels[key] === value) &&
    (selector.matchExpressions ?? []).every(({ key, operator, values }) => {
      const value = labels[key];
      const matches = value !== undefined && (!values?.length || values.includes(value));
      return operator === "In" || operator === "Exists" ? matches : !matches;
    })
  );
}

function refusesEviction({ spec, status }: Budget, pod: Pod): boolean {
  if (status?.disruptionsAllowed !== 0) return false;
  if (isPodReady(pod)) return true;
  return (
    spec.unhealthyPodEvictionPolicy !== "AlwaysAllow" &&
    status.currentHealthy < status.desiredHealthy
  );
}

/** Says what keeps a pod from being evicted, as a clause. */
export function describeObstacle(obstacle: EvictionObstacle): string {
  switch (obstacle.type) {
    case "exhausted-budget":
      return `the disruption budget ${obstacle.budget} allows no eviction`;
    case "several-budgets":
      return `the disruption budgets ${obstacle.budgets.join(" and ")} select the same pod`;
    case "no-controller":
      return `the pod ${obstacle.pod} has no controller that would replace it`;
  }
}

/**
 * Whether another Node's taints let it run the pods of a drained one. A Node that is NotReady or
 * cordoned counts too: otherwise the last working one would reboot past its disruption budgets.
 * Taints that begin with `node.` report such a state, like `node.kubernetes.io/unreachable` and
 * `node.cilium.io/agent-not-ready`.
 */
export function canAcceptPods(other: KubernetesNode, drained: KubernetesNode): boolean {
  const taintsOf = ({ spec }: KubernetesNode) =>
    (spec.taints ?? []).filter(({ effect }) => effect !== "PreferNoSchedule").map(({ key }) => key);
  return (
    other !== drained &&
    taintsOf(other).every((key) => key.startsWith("node.") || taintsOf(drained).includes(key))
  );
}
