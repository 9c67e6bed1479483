/** Decides whether a node can hold pods: by its taints, its room, and its pressure conditions. */

import type { KubernetesNode, Pod } from "../../clients/kubernetes/types.ts";
import { parseQuantity } from "../../util/quantity.ts";
import { type Condition, condition, nodeSubject } from "../model/conditions.ts";
import type { NodeRef } from "../model/declared.ts";
import type { Allocatable, HealthSnapshot } from "../model/health-snapshot.ts";
import { hostnameOfNode } from "../model/node-names.ts";

/**
 * Returns the taints that keep pods off a Node permanently. Taints that begin with `node.` are left
 * out, because they only report a state, like `node.kubernetes.io/unreachable` and
 * `node.cilium.io/agent-not-ready`. So a Node that is NotReady, or that phoebe has cordoned, still
 * counts as a place for pods. Otherwise the last working node would reboot without regard to its
 * pods' disruption budgets.
 */
export const lastingTaintsOf = ({ spec }: KubernetesNode) =>
  (spec.taints ?? []).filter(
    ({ key, effect }) => effect !== "PreferNoSchedule" && !key.startsWith("node."),
  );

const sum = (amounts: readonly number[]) => amounts.reduce((total, each) => total + each, 0);

/**
 * Returns how much of a resource the scheduler and the kubelet reserve for a pod.
 *
 * @see https://kubernetes.io/docs/concepts/workloads/pods/sidecar-containers/#resource-sharing-within-containers
 */
function requestOf({ spec }: Pod, resource: "cpu" | "memory"): number {
  const amountIn = (amounts?: Readonly<Record<string, string>>) =>
    parseQuantity(amounts?.[resource]) || 0;
  const { containers, initContainers = [], resources, overhead } = spec;
  const sidecars = initContainers.filter(({ restartPolicy }) => restartPolicy === "Always");
  const ofContainers = Math.max(
    sum([...containers, ...sidecars].map((each) => amountIn(each.resources?.requests))),
    ...initContainers.map((each) => amountIn(each.resources?.requests)),
  );
  return (amountIn(resources?.requests) || ofContainers) + amountIn(overhead);
}

/** Adds up what the pods of each node request, by hostname. */
export function loadsOf(
  nodes: readonly NodeRef[],
  pods: readonly Pod[],
): Record<string, Allocatable> {
  const staying = pods.filter(({ metadata }) => !metadata.deletionTimestamp);
  const byNode = Map.groupBy(staying, ({ spec }) => hostnameOfNode(nodes, spec.nodeName ?? ""));
  const loadOf = (own: readonly Pod[] = []): Allocatable => ({
    pods: own.length,
    cpu: Math.round(1000 * sum(own.map((pod) => requestOf(pod, "cpu")))) / 1000,
    memory: sum(own.map((pod) => requestOf(pod, "memory"))),
  });
  return Object.fromEntries(nodes.map(({ hostname }) => [hostname, loadOf(byNode.get(hostname))]));
}

const describeAmount = (resource: string, amount: number) =>
  resource === "memory" ? `${Math.round(amount / 2 ** 20)} MiB` : String(amount);

/** Builds a False `RoomKept` if an edit has lowered a resource below what the node's pods need. */
export function roomConditions(
  node: NodeRef,
  offered: Allocatable,
  before: HealthSnapshot | undefined,
): Condition[] {
  const lacks = Object.entries(offered).flatMap(([resource, amount]) => {
    const [had = 0, needed = 0] = [before?.allocatable?.[resource], before?.load?.[resource]];
    if (amount >= Math.min(had, needed)) return [];
    const [offers, need] = [amount, needed].map((each) => describeAmount(resource, each));
    return `the change has lowered its allocatable ${resource} to ${offers}, but it needs ${need}`;
  });
  if (lacks.length === 0) return [];
  const fault = { reason: "RoomTaken", message: lacks.join("; ") };
  return [condition(nodeSubject(node, "room"), "RoomKept", fault)];
}

/**
 * Builds a False `NoPressure` for each pressure condition, under which a kubelet evicts pods.
 *
 * @see https://kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction/#node-conditions
 */
export function pressureConditions(node: NodeRef, { status }: KubernetesNode): Condition[] {
  return ["DiskPressure", "MemoryPressure", "PIDPressure"]
    .filter((name) => status.conditions?.some((it) => it.type === name && it.status === "True"))
    .map((name) =>
      condition(nodeSubject(node, name), "NoPressure", {
        reason: name,
        message: `its Node has the condition ${name}, so its kubelet evicts and refuses pods`,
      }),
    );
}
