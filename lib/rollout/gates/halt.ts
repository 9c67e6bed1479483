/**
 * Blocks further disruptions while a node is down, or is unverified and unhealthy, and reboots
 * while one is NotReady. Unlike the baseline gate, it does not ask how old the fault is, and it is
 * checked again right before each request.
 */

import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { RetryableError } from "../../util/errors.ts";
import type { ReadContext } from "../model/context.ts";
import { isControlPlane, type NodeRef, nameOf } from "../model/declared.ts";
import { isChangingInRun, isUnverified } from "../model/node-state.ts";
import { attempt } from "../model/wait.ts";
import type { Baseline } from "../observe/baseline.ts";
import { checkNodeAndSettings } from "../observe/check-node.ts";
import { canNodesBeReady } from "../observe/cluster-health.ts";
import {
  type Condition,
  condition,
  failing,
  messagesOf,
  nodeSubject,
  requestFailed,
  retryUnlessMet,
  type Tolerance,
  unmet,
} from "../model/conditions.ts";
import { anyApiServer, findNode, hasRegistered, listNodes } from "../observe/kubernetes.ts";
import { readyCondition, serviceConditions } from "../observe/node-conditions.ts";
import { findMachine } from "../observe/observe.ts";
import { isEssential, toleranceOf } from "../health/regressions.ts";

interface Scope {
  /**
   * The node that is about to be disrupted. Undefined for a Kubernetes upgrade, which affects the
   * whole control plane.
   */
  readonly node?: NodeRef;
  /** The declared nodes that are not paused. */
  readonly peers: readonly NodeRef[];
  /** The ID of the current `pulumi up`, if any. */
  readonly runId?: string;
  /** Whether the disruption takes the node's pods away. */
  readonly reboots?: boolean;
  readonly baseline?: Baseline;
  /** Whether an earlier change had left `node` unverified. The default is what its Node says. */
  readonly wasUnverified?: boolean;
}

/**
 * Checks that the other nodes allow a disruption. An unhealthy node may always be repaired.
 *
 * @throws {RetryableError} While another node is down, or is still unhealthy after its last change,
 *   unless `node` is unhealthy too.
 */
export async function assertNotHalted(
  context: ReadContext,
  { node, peers, runId, reboots, baseline, wasUnverified }: Scope,
): Promise<void> {
  const api = await anyApiServer(context);
  const kubeNodes = await listNodes(api);
  const needsReadyPeers = reboots && (await canNodesBeReady(api, kubeNodes));
  const tolerates = toleranceOf(baseline?.faults ?? [], context.overrides);
  // The workers of one run go down together, as far as maxUnavailableWorkers allows.
  const isParallelWorker = (peer: NodeRef) =>
    runId !== undefined &&
    node?.role === "worker" &&
    !isControlPlane(peer) &&
    isChangingInRun(findNode(kubeNodes, peer), runId);

  const others = peers.filter(
    (peer) => peer.hostname !== node?.hostname && !isParallelWorker(peer),
  );
  const byPeer = await Promise.all(
    others.map(async (peer) => {
      const kubeNode = findNode(kubeNodes, peer);
      const conditions = unmet(await checkPeer(context, peer, kubeNode, tolerates));
      if (conditions.length > 0 || !needsReadyPeers || !hasRegistered(kubeNode)) return conditions;
      const ready = readyCondition(peer, kubeNode);
      return [{ ...ready, message: `${nameOf(peer)}: ${ready.message}` }];
    }),
  );
  const halting = unmet(byPeer.flat());
  if (halting.length === 0) return;
  if (node) {
    const isSuspect = wasUnverified ?? isUnverified(findNode(kubeNodes, node));
    if (await needsRepair(context, node, isSuspect, tolerates)) return;
  }
  retryUnlessMet(halting);
}

/** Reads the conditions that another node has to meet. Their messages name it. */
async function checkPeer(
  context: ReadContext,
  peer: NodeRef,
  kubeNode: KubernetesNode | undefined,
  tolerates: Tolerance,
): Promise<Condition[]> {
  const probe = await context.talos.probe(peer.address);
  // "trusted" means that the node answers with a certificate from this cluster's CA.
  const state =
    probe === "trusted" ? "configured" : (await findMachine(context, peer, probe)).state;
  // A new machine is not part of the cluster yet.
  if (state === "maintenance" && !hasRegistered(kubeNode)) return [];
  if (state !== "configured") {
    const message = `${nameOf(peer)} is ${state === "maintenance" ? "in maintenance mode" : state}`;
    const fault = state === "unreachable" ? requestFailed(message) : { reason: state, message };
    return [condition(nodeSubject(peer), "Configured", fault)];
  }

  if (isUnverified(kubeNode))
    return [verifiedCondition(peer, await checkNodeAndSettings(context, peer, tolerates))];
  return isControlPlane(peer) && hasRegistered(kubeNode) ? [await checkKubelet(context, peer)] : [];
}

/** Sums up a node's conditions. It has the status and reason of the first that is not True. */
function verifiedCondition(peer: NodeRef, conditions: readonly Condition[]): Condition {
  const subject = nodeSubject(peer);
  const [first] = unmet(conditions);
  if (!first) return condition(subject, "Verified");
  const causes = messagesOf(conditions).join("; ");
  const message = `${nameOf(peer)} has not passed verification: ${causes}`;
  return { ...first, subject, type: "Verified", message };
}

/**
 * Asks Talos about a control plane node's kubelet. Such a node may have been changed while the API
 * was down, and then has no annotation even if the change failed.
 */
async function checkKubelet({ talos }: ReadContext, peer: NodeRef): Promise<Condition> {
  const services = await attempt(talos.services(peer.address));
  if (services instanceof RetryableError) {
    const fault = requestFailed(`${nameOf(peer)}: ${services.message}`);
    return condition(nodeSubject(peer), "Reachable", fault);
  }
  const [, healthy] = serviceConditions(peer, "kubelet", services);
  if (healthy.status === "True") return healthy;
  return { ...healthy, message: `the kubelet of ${nameOf(peer)} is not healthy` };
}

/** Whether one of a node's conditions is False. Unknown does not make a change a repair. */
async function needsRepair(
  context: ReadContext,
  node: NodeRef,
  wasUnverified: boolean,
  tolerates: Tolerance,
): Promise<boolean> {
  // A verified node with an inessential fault still runs pods, and has them to lose.
  const isHarmless = (fault: Condition) => !wasUnverified && !isEssential(fault);
  const conditions = await checkNodeAndSettings(
    context,
    node,
    (fault) => isHarmless(fault) || (!isEssential(fault) && tolerates(fault)),
  );
  return failing(conditions).length > 0;
}
