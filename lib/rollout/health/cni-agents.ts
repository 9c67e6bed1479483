/**
 * Decides whether a node may reboot while Kubernetes updates the CNI's agents, whoever has begun
 * that update. Kubernetes replaces an outdated pod that is down at once, whatever `maxUnavailable`
 * says. So a reboot gives its node the newest agent, even if that agent fails everywhere. And an
 * update that moves on meanwhile can cut off a second member of etcd.
 *
 * @see `rollingUpdate` in Kubernetes's pkg/controller/daemon/update.go
 */

import type { KubernetesNode, Pod } from "../../clients/kubernetes/types.ts";
import { abbreviate } from "../../util/strings.ts";
import type { NodeRef } from "../model/declared.ts";
import { findNode } from "../model/node-names.ts";
import { isUnverified } from "../model/node-state.ts";
import { containersOf, isPodReady, startingSince } from "../model/pods.ts";
import { findSilentNodes, isSeen, type ReleaseWorkload, works } from "./release.ts";
import { type Controller, isTerminating, namespacedNameOf, nodeNameIn } from "./workloads.ts";

/** How long a pod of the CNI may take to become Ready, as after its node has booted. */
export const agentStartSeconds = 180;

/** The node that is to reboot, and its surroundings. */
interface Scope {
  readonly node: NodeRef;
  readonly kubeNodes: readonly KubernetesNode[];
  readonly now: number;
}

/** Whether a DaemonSet's pods have to be read, because its status does not rule out an update. */
export function mayBeUpdating(daemonSet: Controller): boolean {
  if (daemonSet.spec.updateStrategy?.type === "OnDelete") return false;
  const { status = {} } = daemonSet;
  const done = Math.min(status.updatedNumberScheduled ?? 0, status.numberReady ?? 0);
  return !isSeen(daemonSet) || done < (status.desiredNumberScheduled ?? 0);
}

/** Describes the update for which a node has to wait with its reboot. Undefined if there is none. */
export function findUpdateInTheWay(
  { object, pods, outdated }: ReleaseWorkload,
  { node, kubeNodes, now }: Scope,
): string | undefined {
  const ownName = findNode(kubeNodes, node)?.metadata.name;
  // A node without a working agent has nothing to lose, and the reboot may be its repair.
  if (!pods.some((pod) => nodeNameIn(pod) === ownName && isPodReady(pod))) return undefined;
  const name = `DaemonSet ${namespacedNameOf(object)}`;
  if (!isSeen(object)) return `${name} has not been seen by its controller yet`;

  const silentNodes = findSilentNodes(kubeNodes);
  const isOnSilentNode = (pod: Pod) => silentNodes.includes(nodeNameIn(pod) ?? "");
  const serves = (pod: Pod) => works(pod, now) && !isOnSilentNode(pod);
  const updated = pods.filter((pod) => !outdated.includes(pod));
  const hasWorked = updated.some(serves);
  // If a silent node has reported on a new agent, and no such agent works, it may be the cause.
  const mayHaveCutOffNode = (pod: Pod) => !hasWorked && containersOf(pod).length > 0;
  const down = updated.filter(
    (pod) => !serves(pod) && (!isOnSilentNode(pod) || mayHaveCutOffNode(pod)),
  );
  const toReplace = outdated.filter((pod) => !isOnSilentNode(pod));

  if (toReplace.length === 0) {
    // The last new agent may be starting. Any other agent that is down has a fault of its own node.
    const inChange = kubeNodes.filter(isUnverified).map(({ metadata }) => metadata.name);
    const starting = down.filter(
      (pod) =>
        !inChange.includes(nodeNameIn(pod) ?? "") &&
        now - (startingSince(pod, now) ?? -Infinity) < agentStartSeconds,
    );
    return starting.length > 0 ? `${name} is starting its pod on ${nodesOf(starting)}` : undefined;
  }

  const progress = `${name} still has its old pod on ${nodesOf(toReplace)}`;
  if (down.length > 0) return `${progress}, and its new pod does not work on ${nodesOf(down)}`;
  // Kubernetes counts a pod on an unreachable node as unavailable. If there are enough such pods,
  // the update does not continue until one of those nodes returns.
  const { count } = paceOf(object.spec.updateStrategy, object.status?.desiredNumberScheduled ?? 0);
  const isHeld = pods.filter(isOnSilentNode).length >= count && toReplace.every(isSteady);
  return isHeld ? undefined : progress;
}

const isSteady = (pod: Pod) => isPodReady(pod) && !isTerminating(pod);

const nodesOf = (pods: readonly Pod[]) => abbreviate(pods.map((pod) => nodeNameIn(pod) ?? ""));

/** Returns on how many nodes an update works at once, and the field that says so. */
export function paceOf(strategy: Controller["spec"]["updateStrategy"], nodeCount: number) {
  const { maxSurge = 0, maxUnavailable = 1 } = strategy?.rollingUpdate ?? {};
  const countOf = (value: number | string) =>
    String(value).endsWith("%")
      ? Math.ceil((Number.parseInt(String(value), 10) * nodeCount) / 100)
      : Number(value);
  // A surging agent reprograms its host's network, although the old agent still runs there.
  return countOf(maxSurge) > 0
    ? { field: "maxSurge", value: maxSurge, count: countOf(maxSurge) }
    : { field: "maxUnavailable", value: maxUnavailable, count: countOf(maxUnavailable) };
}
