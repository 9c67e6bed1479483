/** The final node check of a run: all nodes are Ready, and new ones are verified. */

import pMap from "p-map";
import type { KubernetesNode } from "../../clients/kubernetes-types.ts";
import { annotate, configHashesOf, generationOf, isUnverified } from "../annotations.ts";
import { hashProtectedSettings } from "../config-changes.ts";
import type { Context } from "../context.ts";
import { isControlPlane, nameOf } from "../declared.ts";
import { touchedEffects } from "../effects.ts";
import { isMemberOf, readMembership } from "../etcd.ts";
import {
  anyApiServer,
  findNode,
  getNode,
  hasCni,
  listNodes,
  readyApiServer,
  whyNotReady,
  withApi,
} from "../kubernetes.ts";
import type { NodeEntry } from "../steps.ts";
import { attempt, retryIfAny, waitFor } from "../wait.ts";
import { assertInstalled } from "./install.ts";
import { applyNodeMetadata, resumeVerification, verifyConfig } from "./verify.ts";

/**
 * Waits until every unpaused node is Ready, then verifies the new and the unverified ones.
 *
 * @param expectsCni - If false and no CNI is installed, the nodes only have to join.
 * @throws {RolloutError} Names the nodes that are not Ready in time, or that fail verification.
 */
export async function awaitReadyNodes(
  context: Context,
  declared: readonly NodeEntry[],
  expectsCni: boolean,
): Promise<void> {
  const nodes = declared.filter(({ paused }) => !paused);
  context.report({ type: "phase", phase: "verifying" });
  const { objects, canBeReady } = await waitFor(
    context,
    "all nodes to be Ready",
    () => assertAllReady(context, nodes, expectsCni),
    {
      see: "unhealthy",
      hint: "Check the CNI's pods: kubectl -n kube-system get pods -o wide.",
    },
  );

  for (const node of nodes) {
    if (isUnverified(findNode(objects, node))) await resumeVerification(context, node);
  }
  const fresh = nodes.filter((node) => configHashesOf(findNode(objects, node)).length === 0);
  await pMap(fresh, (node) => completeFirstCheck(context, node), { concurrency: 8 });

  context.log(
    canBeReady
      ? "all nodes are Ready"
      : "all nodes have joined, and will be Ready once you install a CNI: this stack has none",
  );
}

async function assertAllReady(context: Context, nodes: readonly NodeEntry[], expectsCni: boolean) {
  const api = await anyApiServer(context);
  const objects = await listNodes(api);
  const canBeReady = expectsCni || (await hasCni(api));

  const problems = await pMap(
    nodes,
    async (node) => {
      const object = findNode(objects, node);
      const problem = object
        ? canBeReady && whyNotReady(object)
        : ((await attempt(assertInstalled(context, node)))?.message ?? "it has not joined yet");
      return problem ? [`${nameOf(node)}: ${problem}`] : [];
    },
    { concurrency: 8 },
  );
  retryIfAny(problems.flat());

  const voters = (await readMembership(context)).members.filter(({ learner }) => !learner);
  const withoutVote = nodes.filter(
    (node) => isControlPlane(node) && !voters.some((member) => isMemberOf(node, member)),
  );
  retryIfAny(withoutVote.map((node) => `${nameOf(node)}: it has no vote in etcd yet`));
  // A Node is Ready even while its API server crashes.
  await Promise.all(
    nodes.filter(isControlPlane).map(({ address }) => readyApiServer(context, address)),
  );
  return { objects, canBeReady };
}

/**
 * Verifies and records a new node's config. The install step does not wait for it to take effect.
 */
async function completeFirstCheck(context: Context, node: NodeEntry): Promise<void> {
  const { active } = await waitFor(context, nameOf(node), () =>
    context.talos.configs(node.address),
  );
  const effects = touchedEffects("", active);
  if (effects.length > 0) await verifyConfig(context, node, { config: active, effects });
  await recordConfig(context, node, active);
}

/** Records on the Node that this config is the declared one, and sets its labels and taints. */
export function recordConfig(context: Context, node: NodeEntry, config: string): Promise<void> {
  return withApi(context, async (api) => {
    const object = await getNode(api, node);
    if (!object) return;
    await applyNodeMetadata(api, node, object, config);
    await annotate(api, object, {
      configHashes: hashesAfter(object, config),
      generation: String(Math.max(node.generation, generationOf(object))),
    });
  });
}

/**
 * Returns the new value of the config hash annotation. The hashes of another run's pending change
 * are kept.
 */
function hashesAfter(object: KubernetesNode, config: string): string {
  const kept = isUnverified(object) ? configHashesOf(object) : [];
  return [...new Set([...kept, hashProtectedSettings(config)])].join();
}
