/**
 * Makes sure that no object in etcd needs an encryption key which a node is about to lose.
 *
 * Nothing records that this was done, so each control plane node repeats it. That also covers a
 * killed run, and writes nothing for an object that already has the current key.
 */

import { overrideFor } from "../../config/checks.ts";
import {
  describeKey,
  describeResource,
  keysMissingFrom,
  primaryKeysMissingFrom,
} from "../../machine-config/encryption.ts";
import { abbreviate, pluralize } from "../../util/strings.ts";
import { ensureRecentSnapshot, takeSnapshot } from "../gates/snapshot.ts";
import { waitForStaticPodRendering } from "../gates/static-pods.ts";
import { allowedIn, type Context, overridesIn } from "../model/context.ts";
import { isControlPlane, type NodeRef, nameOf } from "../model/declared.ts";
import { applyOverrides, refusal, refusedStopOf } from "../model/finding.ts";
import { skippedGates } from "../model/skips.ts";
import { orUnknown, retryIfAny, waitFor } from "../model/wait.ts";
import { anyApiServer, getNode, listPodsOn, readyApiServer } from "../observe/kubernetes.ts";
import { staticPodConditions } from "../observe/node-conditions.ts";
import { findMachine } from "../observe/observe.ts";
import { StopError } from "../stop/error.ts";
import { edit, repair } from "../stop/remedy.ts";
import { skipScopeOf } from "../validation/allowed.ts";
import type { ChangeTarget } from "./change-target.ts";
import { type Rewriting, rewriteResource } from "./rewrite-objects.ts";

const keepKey = edit("Keep the key in the node's config for now.");

/**
 * If `config` lacks a key of the node's active config: takes a snapshot, rewrites the objects that
 * the key may have encrypted, and takes a snapshot that does not need the key.
 *
 * @throws {StopError} If an object may still need the key.
 */
export async function retireKeys(
  context: Context,
  { node, observedNode, situation }: ChangeTarget,
  config: string,
): Promise<void> {
  if (!isControlPlane(node) || situation === "not-joined") return;
  const lost = keysMissingFrom(config, observedNode.active);
  const isOverridden = allowedIn(context).includes(overrideFor("key-in-use", node.hostname));
  if (lost.length === 0 || isOverridden) return;
  if (situation === "api-down") throw new StopError(outageStop(context, node));

  const skipped = skippedGates(context.overrides.allow, skipScopeOf(node, observedNode));
  const snapshot = async (take: () => Promise<unknown>) => {
    if (!skipped.includes("snapshot"))
      await waitFor(context, "an etcd snapshot", take, { code: "snapshot-failed" });
  };
  for (const writer of context.cluster.controlPlane) {
    const [inUse] = primaryKeysMissingFrom(
      config,
      await readRunningConfig(context, writer, config),
    );
    if (!inUse) continue;
    const message = `${writer.hostname} still writes with ${describeKey(inUse.key)}`;
    throw new StopError(refusedStopOf(node, [refusal("key-in-use", message, keepKey)]));
  }
  await snapshot(() => ensureRecentSnapshot(context, "key-rewrite"));
  const changed = await rewrite(context, node, new Set(lost.map(({ resource }) => resource)));
  const label = "before-key-removal";
  if (changed > 0 || context.snapshots.newest()?.label !== label)
    await snapshot(() => takeSnapshot(context, label));
}

/** The only way on may be the override, because the key itself can keep an API server down. */
function outageStop(context: Context, node: NodeRef) {
  const message = "it would lose an encryption key while no API server can rewrite the objects";
  const allowed = overridesIn(context);
  const findings = [refusal("key-in-use", message, keepKey)];
  return refusedStopOf(node, applyOverrides(findings, allowed, node.hostname));
}

/**
 * Waits until a node's API server runs with the node's active config, and returns that config.
 *
 * @param ifBlank - The result for a machine in maintenance mode, which writes nothing.
 */
async function readRunningConfig(context: Context, node: NodeRef, ifBlank: string) {
  const { talos, clusterClock } = context;
  const read = async () => {
    const isBlank = (await findMachine(context, node)).state === "maintenance";
    return isBlank ? undefined : (await talos.configs(node.address)).active;
  };
  const active = await waitFor(context, nameOf(node), read, { nodes: [node] });
  if (active === undefined) return ifBlank;

  // An API server reads its keys only when it starts. One that is down starts with the active keys.
  await waitForStaticPodRendering(context, node);
  const assertRestarted = async () => {
    if ((await talos.apiServerState(node.address)) === "down") return;
    const api = await anyApiServer(context);
    const [kubeNode, wanted] = await Promise.all([
      getNode(api, node),
      talos.staticPods(node.address),
    ]);
    const pods = kubeNode ? await listPodsOn(api, kubeNode.metadata.name) : [];
    const servers = wanted.filter(({ name }) => name === "kube-apiserver");
    const conditions =
      kubeNode && staticPodConditions(node, kubeNode, servers, pods, clusterClock.now());
    const isOutdated = conditions?.some(({ reason }) => reason === "Outdated") ?? true;
    retryIfAny(isOutdated ? ["it may still write with an earlier key"] : []);
  };
  await waitFor(context, `the API server of ${nameOf(node)}`, assertRestarted, {
    code: "api-unavailable",
    nodes: [node],
  });
  return active;
}

/** Rewrites the objects of these resources, and returns how many had another key. */
async function rewrite(context: Context, node: NodeRef, resources: ReadonlySet<string>) {
  const progress: Rewriting = { finished: new Set(), changed: 0 };
  const what = [...resources].map(describeResource).join(", ");
  context.log(`rewriting all ${what} with the current encryption key`);
  const rewriteAll = async () => {
    // The node's own server still has the key. Another server fails at an object that needs it.
    const own = await orUnknown(readyApiServer(context, node.address));
    const api = own ?? (await anyApiServer(context));
    const rejections: string[] = [];
    for (const resource of resources)
      rejections.push(...(await rewriteResource(api, resource, progress)));
    return rejections;
  };
  const rejections = await waitFor(context, `all ${what} to be rewritten`, rewriteAll, {
    code: "api-unavailable",
    remedies: () => [keepKey],
  });
  if (rejections.length > 0) {
    const fix = repair("Correct or delete those objects, or the policy that rejects them.");
    const finding = refusal("key-in-use", abbreviate(rejections, "; "), fix, keepKey);
    throw new StopError(refusedStopOf(node, [finding]));
  }
  const { finished, changed } = progress;
  context.log(`${changed} of ${pluralize(finished.size, "object")} had an earlier key`);
  return changed;
}
