/** Writes the ConfigMap that holds the baseline (model/baseline.ts), and the changes in it. */

import type { KubernetesClient } from "../../../clients/kubernetes/client.ts";
import type { ConfigMap } from "../../../clients/kubernetes/types.ts";
import { commandLine } from "../../../util/command-line.ts";
import { UserError } from "../../../util/errors.ts";
import { toStored } from "../../../util/stored.ts";
import { afterFailures } from "../../halt/open-tests.ts";
import { onlyUndoes } from "../../halt/reverts.ts";
import { afterChangeBegan, afterChangeUndone, afterRollback } from "../../halt/transitions.ts";
import { type Baseline, baselineFormat, type RolloutChange } from "../../model/baseline.ts";
import type { Condition } from "../../model/conditions.ts";
import type { Context } from "../../model/context.ts";
import type { NodeRef } from "../../model/declared.ts";
import { isUnverified } from "../../model/node-state.ts";
import { packChanges } from "../../model/packed-changes.ts";
import { getNode, tryApi, withApi } from "../../observe/kubernetes.ts";
import {
  baselineConfigMap,
  readBaseline,
  type StoredBaseline,
} from "../../observe/read-baseline.ts";

const { collection, name, key, finalizer } = baselineConfigMap;
const path = `${collection}/${name}`;

/** The API server's limit. */
const maxConfigMapBytes = 2 ** 20;
/** A new change leaves this much room, so that a halt and an undo can still be recorded. */
const reservedBytes = 2 ** 18;

const describeOverflow = () =>
  `The record of this rollout no longer fits into the ConfigMap kube-system/${name}.\n` +
  "It has an entry for each changed value, and for each workload. Nothing more was changed.\n" +
  `Undo your edit, and run ${commandLine("up")}. Then make the edit in smaller parts.`;

/**
 * Replaces `stored` with `next`, unless they are equal.
 *
 * @throws {ApiError} With status 409 if another process has written the ConfigMap since the read.
 * @throws {UserError} If the baseline has more than `maxBytes`.
 */
export async function writeBaseline(
  api: KubernetesClient,
  stored: StoredBaseline | undefined,
  next: Baseline,
  maxBytes = maxConfigMapBytes,
): Promise<void> {
  const content = toStored(baselineFormat, next);
  if (stored && JSON.stringify(toStored(baselineFormat, stored)) === JSON.stringify(content))
    return;
  const text = JSON.stringify(packChanges(content));
  if (Buffer.byteLength(text) > maxBytes) throw new UserError(describeOverflow());
  const body = {
    apiVersion: "v1",
    kind: "ConfigMap",
    metadata: { name, resourceVersion: stored?.resourceVersion, finalizers: [finalizer] },
    data: { [key]: text },
  };
  await api.request(stored ? path : collection, { method: stored ? "PUT" : "POST", body });
}

/** Changes the stored baseline, if there is one, and returns it. It throws like `writeBaseline`. */
export async function updateBaseline(api: KubernetesClient, next: (stored: Baseline) => Baseline) {
  const stored = await readBaseline(api);
  const updated = stored && next(stored);
  if (updated) await writeBaseline(api, stored, updated);
  return updated;
}

/** Stores failures. If that does not work, their tests are still open. */
export async function recordFailures(
  context: Context,
  faults: readonly Condition[],
): Promise<void> {
  if (faults.length === 0) return;
  await tryApi(context, (api) => updateBaseline(api, (stored) => afterFailures(stored, faults)));
}

/**
 * Deletes the ConfigMap, which ends the rollout. Only the last request takes effect: until the
 * finalizer is removed, the baseline stays protected, and any run can use it and write to it.
 *
 * @throws {ApiError} With status 409 if another process has written the ConfigMap since the read.
 */
export async function deleteBaseline(api: KubernetesClient, stored: StoredBaseline): Promise<void> {
  const preconditions = { resourceVersion: stored.resourceVersion };
  const { metadata } = await api.request<Partial<ConfigMap>>(path, {
    method: "DELETE",
    body: { preconditions },
  });
  // A baseline without a finalizer, as older versions wrote it, is already gone.
  if (!metadata?.finalizers?.length) return;
  const body = { metadata: { resourceVersion: metadata.resourceVersion, finalizers: null } };
  await api.request(path, { method: "PATCH", body });
}

/**
 * Adds a change to the stored baseline, and returns the new baseline. Call it before the change's
 * first request.
 *
 * @param passed - The baseline that the change was compared with. It is used if another operator's
 *   run has deleted the stored baseline since.
 */
export function recordInBaseline(
  context: Context,
  change: RolloutChange,
  passed: Baseline,
): Promise<Baseline> {
  return withApi(context, async (api) => {
    const stored = await readBaseline(api);
    const next = afterChangeBegan(stored ?? passed, change, passed, context.clusterClock.now());
    const reserved = onlyUndoes(stored ?? passed, change) ? 0 : reservedBytes;
    await writeBaseline(api, stored, next, maxConfigMapBytes - reserved);
    return next;
  });
}

/**
 * Removes the last change of a node from the baseline, if the change was cancelled or rolled back.
 * That is the case if the node is not marked as unverified after a failure. The caller holds the
 * lease, so the last change is its own. If a request fails, the change stays in the baseline.
 */
export async function forgetUndoneChange(
  context: Context,
  node: NodeRef,
  wasRolledBack = false,
): Promise<void> {
  const after = wasRolledBack ? afterRollback : afterChangeUndone;
  const forget = async (api: KubernetesClient) => {
    const stored = await readBaseline(api);
    if (!stored || isUnverified(await getNode(api, node))) return;
    await writeBaseline(api, stored, after(stored, node.hostname));
  };
  await tryApi(context, forget);
}

/**
 * Deletes the baseline that an etcd restore has brought back, without a comparison. A baseline that
 * was updated after the restore belongs to a new rollout, and is kept.
 *
 * @param restoredAt - By this computer's clock, because no API server was running then.
 */
export function discardBaseline(context: Context, restoredAt: number): Promise<void> {
  return withApi(context, async (api) => {
    const stored = await readBaseline(api);
    const offset = context.clusterClock.now() - context.clock.now();
    if (stored && stored.updatedAt < restoredAt + offset) await deleteBaseline(api, stored);
  });
}
