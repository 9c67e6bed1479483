/**
 * Blocks further disruptions while a node is down or has failed verification. `dependsOn` cannot do
 * this across runs, because Pulumi skips finished steps.
 */
import { ClientError, RetryableError } from "../clients/errors.ts";
import type { KubernetesNode } from "../clients/kubernetes-types.ts";
import { hasRebooted, isUnverified, pendingChangeOf } from "./annotations.ts";
import type { ReadContext } from "./context.ts";
import { isControlPlane, type NodeRef, nameOf } from "./declared.ts";
import { anyApiServer, findNode, hasRegistered, listNodes } from "./kubernetes.ts";
import { assertVerifiable } from "./node-health.ts";
import { locate } from "./observe.ts";
import { attempt, retryIfAny } from "./wait.ts";

interface Scope {
  /** The node that is about to be disrupted; none for the whole control plane. */
  readonly node?: NodeRef;
  readonly peers: readonly NodeRef[];
  readonly runId?: string;
}

/**
 * Checks that the other nodes allow a disruption. An unhealthy node may always be repaired.
 *
 * @throws {RetryableError} While a peer is down or unverified, unless the node is unhealthy too.
 */
export async function assertNotHalted(
  context: ReadContext,
  { node, peers, runId }: Scope,
): Promise<void> {
  const objects = await listNodes(await anyApiServer(context));
  // The workers of one run go down together, as far as maxUnavailableWorkers allows.
  const isParallelWorker = (peer: NodeRef) =>
    runId !== undefined &&
    node?.role === "worker" &&
    !isControlPlane(peer) &&
    pendingChangeOf(findNode(objects, peer))?.runId === runId;

  const others = peers.filter(
    (peer) => peer.hostname !== node?.hostname && !isParallelWorker(peer),
  );
  const found = await Promise.all(
    others.map((peer) => findPeerProblems(context, peer, findNode(objects, peer))),
  );
  const problems = found.flat();
  if (
    problems.length > 0 &&
    node &&
    (await isKnownUnhealthy(context, node, findNode(objects, node)))
  )
    return;
  retryIfAny(problems);
}

async function findPeerProblems(
  context: ReadContext,
  peer: NodeRef,
  object: KubernetesNode | undefined,
): Promise<string[]> {
  const probe = await context.talos.probe(peer.address);
  const state = probe === "trusted" ? "configured" : (await locate(context, peer, probe)).state;
  if (state === "maintenance")
    return hasRegistered(object) ? [`${nameOf(peer)} is in maintenance mode`] : [];
  if (state !== "configured") return [`${nameOf(peer)} is ${state}`];
  if (!isUnverified(object)) return [];

  const failure = await attempt(assertVerifiable(context, peer));
  return failure ? [`${nameOf(peer)} has not passed verification: ${failure.message}`] : [];
}

/** Whether a health check reports a problem. A failed request does not count as one. */
async function isKnownUnhealthy(
  context: ReadContext,
  node: NodeRef,
  object: KubernetesNode | undefined,
): Promise<boolean> {
  // Between its upgrade and its config a node serves pods, although its extensions still wait.
  const ignoreExtensions = !object || !hasRebooted(object);
  const failure = await attempt(assertVerifiable(context, node, { ignoreExtensions }));
  return failure instanceof RetryableError && !(failure instanceof ClientError);
}
