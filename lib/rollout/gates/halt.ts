/**
 * Blocks further disruptions while a node is down or is still unhealthy after its last change (its
 * Node is then annotated as unverified). Pulumi's `dependsOn` cannot do this across runs, because
 * Pulumi skips the resources that are up to date.
 */

import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { ClientError, RetryableError } from "../../util/errors.ts";
import type { ReadContext } from "../model/context.ts";
import { isControlPlane, type NodeRef, nameOf } from "../model/declared.ts";
import { hasRebooted, isChangingInRun, isUnverified } from "../model/node-state.ts";
import { attempt, retryIfAny } from "../model/wait.ts";
import { assertHealthyAndSettingsApplied } from "../observe/health.ts";
import { anyApiServer, findNode, hasRegistered, listNodes } from "../observe/kubernetes.ts";
import { locate } from "../observe/observe.ts";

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
  const problemsByPeer = await Promise.all(
    others.map((peer) => findPeerProblems(context, peer, findNode(kubeNodes, peer))),
  );
  const problems = problemsByPeer.flat();
  if (
    problems.length > 0 &&
    node &&
    (await isKnownUnhealthy(context, node, findNode(kubeNodes, node)))
  )
    return;
  retryIfAny(problems);
}

async function findPeerProblems(
  context: ReadContext,
  peer: NodeRef,
  kubeNode: KubernetesNode | undefined,
): Promise<string[]> {
  const probe = await context.talos.probe(peer.address);
  // "trusted" means that the node answers with a certificate from this cluster's CA.
  const state = probe === "trusted" ? "configured" : (await locate(context, peer, probe)).state;
  if (state === "maintenance")
    return hasRegistered(kubeNode) ? [`${nameOf(peer)} is in maintenance mode`] : [];
  if (state !== "configured") return [`${nameOf(peer)} is ${state}`];
  if (!isUnverified(kubeNode)) {
    const isMember = isControlPlane(peer) && hasRegistered(kubeNode);
    return isMember ? findKubeletProblems(context, peer) : [];
  }

  const failure = await attempt(assertHealthyAndSettingsApplied(context, peer));
  return failure ? [`${nameOf(peer)} has not passed verification: ${failure.message}`] : [];
}

/**
 * Asks Talos about a control plane node's kubelet. Such a node may have been changed while the API
 * was down, and then has no annotation even if the change failed.
 */
async function findKubeletProblems({ talos }: ReadContext, peer: NodeRef): Promise<string[]> {
  const services = await attempt(talos.services(peer.address));
  if (services instanceof RetryableError) return [`${nameOf(peer)}: ${services.message}`];
  const isHealthy = services.some(({ name, healthy }) => name === "kubelet" && healthy);
  return isHealthy ? [] : [`the kubelet of ${nameOf(peer)} is not healthy`];
}

/** Whether a health check reports a problem. A failed request does not count as one. */
async function isKnownUnhealthy(
  context: ReadContext,
  node: NodeRef,
  kubeNode: KubernetesNode | undefined,
): Promise<boolean> {
  // Between a node's upgrade and its config change, its extension services may still be waiting for
  // their config. The node runs pods nevertheless, so that does not make it unhealthy.
  const ignoreExtensions = !kubeNode || !hasRebooted(kubeNode);
  const failure = await attempt(
    assertHealthyAndSettingsApplied(context, node, { ignoreExtensions }),
  );
  return failure instanceof RetryableError && !(failure instanceof ClientError);
}
