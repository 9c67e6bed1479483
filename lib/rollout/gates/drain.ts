/**
 * Cordons and drains nodes, and removes the cordons that interrupted runs left behind.
 *
 * kubectl does the draining. `talosctl upgrade` would drain through the cluster's endpoint, which
 * may be down, and does not report what blocks an eviction.
 */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { failedAs, RetryableError } from "../../util/errors.ts";
import type { Context } from "../model/context.ts";
import { type NodeRef, nameOf } from "../model/declared.ts";
import {
  applyTransition,
  cordon,
  hasOurCordon,
  hasRebooted,
  nodeStateOf,
  uncordon,
} from "../model/node-state.ts";
import { hostnameOf } from "../model/pods.ts";
import { RolloutError, runbook, waitUpTo } from "../model/wait.ts";
import {
  canAcceptPods,
  describeObstacle,
  findEvictionObstacles,
  listBudgets,
} from "../observe/evictions.ts";
import {
  anyApiServer,
  findNode,
  getNode,
  listNodes,
  listPodsOn,
  withApi,
} from "../observe/kubernetes.ts";
import { findDrainBlockers } from "../observe/storage/checks.ts";

const detachTimeoutSeconds = 60;

/** A completed drain. */
export interface Drain {
  /** Identifies the cordon under which the pods were evicted. Undefined for a manual one. */
  readonly cordonTime: string | undefined;
}

/**
 * Cordons a node and evicts its pods, respecting PodDisruptionBudgets. Before a reboot, the drain
 * is skipped if no other node can accept pods.
 *
 * @param options.checksStorage - Whether to fail at once if storage would block the drain.
 * @returns Undefined if the drain was skipped.
 * @throws {RolloutError} Names the pods that remain. The caller removes the cordon.
 */
export async function drainNode(
  context: Context,
  node: NodeRef,
  { before, checksStorage }: { before: "reboot" | "reset"; checksStorage: boolean },
): Promise<Drain | undefined> {
  const nodes = await withApi(context, listNodes);
  const kubeNode = findNode(nodes, node);
  if (
    !kubeNode ||
    (before === "reboot" && !nodes.some((other) => canAcceptPods(other, kubeNode)))
  ) {
    const reason = kubeNode ? "no other node can take its pods" : "it has no Node";
    context.log(`not draining ${node.hostname}: ${reason}`);
    return undefined;
  }

  context.report({ type: "phase", phase: "draining" });
  await withApi(context, (api) => assertDrainable(context, api, node, kubeNode, checksStorage));

  const hasManualCordon = kubeNode.spec.unschedulable && !hasOurCordon(kubeNode);
  const keepCordoned = async (api: KubernetesClient) =>
    hasManualCordon ? undefined : ensureCordoned(context, api, node);
  if (!hasManualCordon) {
    context.report({ type: "cordon", hostname: node.hostname, cordoned: true });
    await withApi(context, keepCordoned);
    // Log the advice now: if Pulumi kills this process, it shows the output so far.
    context.log(`cordoned ${node.hostname}; if this is interrupted, run it again`);
  }

  // Another run can remove our cordon at any time. kubectl drain then sets one without our
  // annotation, which would look like a manual cordon. So check it before and after each attempt.
  context.log(`draining ${kubeNode.metadata.name}`);
  const cordonTime = await withApi(context, async (api) => {
    const time = await keepCordoned(api);
    await api
      .drain(kubeNode.metadata.name, context.cluster.drainTimeoutSeconds)
      .catch((error: Error) => {
        throw failedAs(error, "rejected") ? blockedError(node, error.message) : error;
      });
    return time;
  });
  await withApi(context, keepCordoned);

  await waitForVolumesToDetach(context, node);
  return { cordonTime };
}

/** Whether a Node has stayed cordoned since a drain began, so that it has got no new pods. */
export const isStillDrained = (kubeNode: KubernetesNode, { cordonTime }: Drain) =>
  kubeNode.spec.unschedulable === true && nodeStateOf(kubeNode).cordonTime === cordonTime;

/** Sets phoebe's cordon, unless the Node has it. Returns the time of the cordon. */
async function ensureCordoned(
  { clock }: Context,
  api: KubernetesClient,
  node: NodeRef,
): Promise<string | undefined> {
  const kubeNode = await getNode(api, node);
  if (!kubeNode || (kubeNode.spec.unschedulable && hasOurCordon(kubeNode)))
    return nodeStateOf(kubeNode).cordonTime;

  const now = new Date(clock.now() * 1000).toISOString();
  await applyTransition(api, kubeNode, cordon(now));
  return now;
}

/**
 * phoebe lists a node's disks after the drain, to check that all return after the reboot. A volume
 * that is still attached would end up in that list. DaemonSet volumes never detach, so a timeout is
 * not an error.
 */
async function waitForVolumesToDetach(context: Context, node: NodeRef): Promise<void> {
  const check = async () => {
    const kubeNode = await getNode(await anyApiServer(context), node);
    const attached = kubeNode?.status.volumesAttached?.length;
    if (attached) throw new RetryableError(`${attached} still attached`);
  };
  await waitUpTo(context, detachTimeoutSeconds, `the volumes of ${node.hostname} to detach`, check);
}

/** Emits an "uncordoned" progress event if the Node, as it was `before`, had phoebe's cordon. */
export function reportUncordoned(context: Context, hostname: string, before: KubernetesNode): void {
  if (hasOurCordon(before)) context.report({ type: "cordon", hostname, cordoned: false });
}

const blockedError = (node: NodeRef, cause: string) =>
  new RolloutError(
    `${nameOf(node)} cannot be drained. ${cause.replace(/\.$/, "")}. See ${runbook.drain}.`,
  );

async function assertDrainable(
  context: Context,
  api: KubernetesClient,
  node: NodeRef,
  kubeNode: KubernetesNode,
  checksStorage: boolean,
) {
  const pods = await listPodsOn(api, kubeNode.metadata.name);
  for (const obstacle of findEvictionObstacles(pods, await listBudgets(api))) {
    const reason = describeObstacle(obstacle);
    context.log(`the drain of ${node.hostname} may not finish: ${reason}`);
    context.report({ type: "waiting", wait: { condition: "evictions", reason, topic: "drain" } });
  }
  if (!checksStorage) return;

  const blockers = await findDrainBlockers(api, node.hostname, pods);
  if (blockers.length > 0) throw blockedError(node, blockers.join(". "));
}

/**
 * Removes the cordons that killed runs left behind, because they keep storage degraded. Call it
 * only while holding the lease, which rules out a concurrent drain. Nodes other than `node` stay
 * cordoned if they have rebooted and have not passed their health checks since.
 *
 * @param peers - The other nodes that may be changed. A node that is being removed is not one.
 */
export function removeStaleCordons(
  context: Context,
  node: NodeRef,
  peers: readonly NodeRef[],
): Promise<void> {
  return withApi(context, async (api) => {
    const nodes = await listNodes(api);
    const target = findNode(nodes, node);
    const others = peers.map((peer) => findNode(nodes, peer));
    for (const kubeNode of nodes.filter(hasOurCordon)) {
      if (kubeNode !== target && (hasRebooted(kubeNode) || !others.includes(kubeNode))) continue;
      await applyTransition(api, kubeNode, uncordon);
      reportUncordoned(context, hostnameOf(kubeNode.metadata.name), kubeNode);
    }
  });
}
