/**
 * Blocks further disruptions while a node is down, or is unverified and unhealthy. Pulumi's
 * `dependsOn` cannot do this across runs, because Pulumi skips the resources that are up to date.
 */

import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { RetryableError } from "../../util/errors.ts";
import type { ReadContext } from "../model/context.ts";
import { isControlPlane, type NodeRef, nameOf } from "../model/declared.ts";
import { hasRebooted, isChangingInRun, isUnverified } from "../model/node-state.ts";
import { attempt } from "../model/wait.ts";
import { checkNodeAndSettings } from "../observe/check-node.ts";
import {
  type Condition,
  condition,
  failing,
  messagesOf,
  nodeSubject,
  requestFailed,
  retryUnlessMet,
  unmet,
} from "../observe/health.ts";
import { anyApiServer, findNode, hasRegistered, listNodes } from "../observe/kubernetes.ts";
import { serviceConditions } from "../observe/node-conditions.ts";
import { findMachine } from "../observe/observe.ts";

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
}

/**
 * Checks that the other nodes allow a disruption. An unhealthy node may always be repaired.
 *
 * @throws {RetryableError} While another node is down, or is still unhealthy after its last change,
 *   unless `node` is unhealthy too.
 */
export async function assertNotHalted(
  context: ReadContext,
  { node, peers, runId }: Scope,
): Promise<void> {
  const kubeNodes = await listNodes(await anyApiServer(context));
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
    others.map((peer) => checkPeer(context, peer, findNode(kubeNodes, peer))),
  );
  const halting = unmet(byPeer.flat());
  if (halting.length === 0) return;
  if (node && (await needsRepair(context, node, findNode(kubeNodes, node)))) return;
  retryUnlessMet(halting);
}

/** Reads the conditions that another node has to meet. Their messages name it. */
async function checkPeer(
  context: ReadContext,
  peer: NodeRef,
  kubeNode: KubernetesNode | undefined,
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
    return [verifiedCondition(peer, await checkNodeAndSettings(context, peer))];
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
  kubeNode: KubernetesNode | undefined,
): Promise<boolean> {
  // Between a node's upgrade and its config change, its extension services may still be waiting for
  // their config. The node runs pods nevertheless, so that does not make it unhealthy.
  const ignoreExtensions = !kubeNode || !hasRebooted(kubeNode);
  return failing(await checkNodeAndSettings(context, node, { ignoreExtensions })).length > 0;
}
