/**
 * Refuses to replace a CNI's pods on more control plane nodes at once than etcd can lose. A bad
 * agent can cut its host off, and without a quorum, nothing can be reverted. Kubernetes picks the
 * nodes at random, so workers are no protection.
 *
 * @see `rollingUpdate` in Kubernetes's pkg/controller/daemon/update.go
 */

import { isDeepStrictEqual } from "node:util";
import { fieldAt } from "../../config/apps/documents.ts";
import type { KubernetesObject } from "../../config/apps/types.ts";
import { imagesOf } from "../../config/apps/workloads.ts";
import { isMapping } from "../../util/values.ts";
import { paceOf } from "../health/cni-agents.ts";
import { type Controller, namespacedNameOf } from "../health/workloads.ts";
import { type Finding, refusal } from "../model/finding.ts";
import { isPodReady } from "../model/pods.ts";
import type { RunningCni } from "../observe/cni-update.ts";
import { edit } from "../stop/remedy.ts";

/** An object that is about to be applied. Its namespace is filled in. */
export interface ObjectUpdate {
  readonly object: KubernetesObject;
  /** What the same source applied the last time, if that is known. */
  readonly before?: KubernetesObject;
  /** Whether its pods are restarted even if its template is unchanged. */
  readonly isRestarted?: boolean;
}

type Strategy = Controller["spec"]["updateStrategy"];

/**
 * @param source - Where the user edits the DaemonSet, such as a file.
 * @param lost - The members of etcd that are not known to be healthy.
 */
export function checkCniUpdate(
  update: ObjectUpdate,
  running: RunningCni,
  source: string,
  lost: readonly string[],
): Finding[] {
  const { live, memberCount, pods } = running;
  const strategy = strategyAfter(update, live);
  if (strategy?.type === "OnDelete" || !replacesPods(update, live)) return [];
  // Without a working pod there is nothing to lose, and a revert brings back what has worked.
  if (!pods.some(isPodReady) || isRevert(update, running)) return [];

  const { field, value, count } = paceOf(strategy, live.status?.desiredNumberScheduled ?? 0);
  const atOnce = Math.min(count, new Set(pods.map(({ spec }) => spec.nodeName)).size);
  const spare = Math.max(0, Math.floor((memberCount - 1) / 2) - lost.length);
  // One or two members can spare none, but an update cannot be slower than one node at a time.
  const limit = Math.max(1, spare);
  if (atOnce <= limit) return [];

  const name = namespacedNameOf(live);
  const message =
    `with ${field}: ${value}, the DaemonSet ${name} replaces the CNI on up to ${atOnce} of ` +
    `${memberCount} control plane nodes at once, but etcd can lose ${spare || "none"}` +
    (lost.length > 0 ? ` more (not known to be healthy: ${lost.join(", ")})` : "");
  const advice =
    `In ${source}, set updateStrategy.rollingUpdate.${field} to ${limit} for that DaemonSet. ` +
    "That can be part of this edit.";
  return [refusal({ check: "cni-at-once", subject: name }, message, edit(advice))];
}

const strategyIn = (object: KubernetesObject | undefined) =>
  (fieldAt(object, "spec.updateStrategy") ?? undefined) as Strategy;

const templateOf = (object: unknown) => fieldAt(object, "spec.template");

/**
 * Returns the strategy that governs an update, which is the one that the update itself leaves. A
 * field that the source has never set keeps its live value.
 */
function strategyAfter({ object, before }: ObjectUpdate, { spec }: Controller): Strategy {
  const [next, last, live] = [strategyIn(object), strategyIn(before), spec.updateStrategy];
  const after = <T>(read: (strategy: Strategy) => T | undefined) =>
    read(next) ?? (read(last) === undefined ? read(live) : undefined);
  return {
    type: after((strategy) => strategy?.type),
    rollingUpdate: {
      maxSurge: after((strategy) => strategy?.rollingUpdate?.maxSurge),
      maxUnavailable: after((strategy) => strategy?.rollingUpdate?.maxUnavailable),
    },
  };
}

/** Whether an update makes Kubernetes replace pods, unless the strategy is `OnDelete`. */
function replacesPods({ object, before, isRestarted }: ObjectUpdate, live: Controller): boolean {
  if (isRestarted) return true;
  const { desiredNumberScheduled = 0, updatedNumberScheduled = 0 } = live.status ?? {};
  const strategy = strategyIn(object);
  // Another strategy releases the outdated pods that the live one has held back.
  const hasOtherStrategy = before
    ? !isDeepStrictEqual(strategy, strategyIn(before))
    : !isPartOf(strategy, live.spec.updateStrategy);
  if (hasOtherStrategy && updatedNumberScheduled < desiredNumberScheduled) return true;
  if (!before) return !isPartOf(templateOf(object), live.spec.template);
  // The update also undoes a manual change of an image.
  const liveImages = imagesOf({ ...object, spec: live.spec });
  return (
    !isDeepStrictEqual(templateOf(before), templateOf(object)) ||
    imagesOf(object).some((image) => !liveImages.includes(image))
  );
}

/** Whether an update goes back to an earlier template during an unfinished rollout. */
function isRevert({ object }: ObjectUpdate, { live, revertibleTo }: RunningCni): boolean {
  const matches = (template: unknown) => isPartOf(templateOf(object), template);
  return !matches(live.spec.template) && revertibleTo.some(matches);
}

/** Whether a stored value has all of a declared one. The API adds defaults, and omits empty values. */
function isPartOf(declared: unknown, stored: unknown): boolean {
  if (Array.isArray(declared)) {
    const items = Array.isArray(stored) ? stored : [];
    return (
      declared.length === items.length &&
      declared.every((item, index) => isPartOf(item, items[index]))
    );
  }
  if (isMapping(declared))
    return Object.entries(declared).every(([key, value]) =>
      isPartOf(value, isMapping(stored) ? stored[key] : undefined),
    );
  if (declared === undefined || declared === null) return true;
  return stored === undefined ? !declared : String(declared) === String(stored);
}
