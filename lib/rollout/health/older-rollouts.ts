/**
 * The second half of the converter of what earlier versions have stored. The first half,
 * model/older-baselines.ts, runs when the baseline is read. This half needs a reading of the
 * cluster, because those versions stored digests instead of names, or left a fact out.
 */

import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { type Baseline, changedNodesIn, type Failure, lastChangeOf } from "../model/baseline.ts";
import { type Condition, hostnameIn, type KnownFault } from "../model/conditions.ts";
import { hostnameOfNode } from "../model/node-names.ts";
import type { Transition } from "../model/node-state.ts";
import { keyOf, mayAwaitConfig } from "./faults.ts";
import {
  nodeNameIn,
  ownerOf,
  type Workload,
  type WorkloadObjects,
  workloadIdOf,
  workloadsIn,
} from "./workloads.ts";

/** The parts of the cluster's health that the conversions read. */
interface Reading {
  readonly readAt: number;
  readonly joined: readonly string[];
  readonly faults: readonly Condition[];
  readonly workloads: WorkloadObjects;
}

/**
 * Gives the failures that have only a key their fault, and corrects their `failedOn`, for which the
 * first half has assumed the halt's nodes. A halt that was on no changed node named all of them.
 */
export function withNamedFailures(baseline: Baseline, reading: Reading): Baseline {
  if (!baseline.open.some((test) => test.kind === "failure" && !test.fault)) return baseline;
  const scope = { compared: reading.joined, changed: [], now: reading.readAt };
  const workloads = workloadsIn(reading.workloads, scope);
  const name = (failure: Failure): Failure => {
    const workload = workloads.find((each) => keyOf(faultOf(each)) === failure.key);
    if (workload) {
      const fault = { ...faultOf(workload), count: failure.severity };
      const wasElsewhere = hasFailedElsewhere(baseline, failure, workload, reading);
      return { ...failure, fault, failedOn: wasElsewhere ? [] : failure.failedOn };
    }
    const subject = reading.faults.find((each) => keyOf(each) === failure.key)?.subject;
    const hostname = subject && hostnameIn(subject);
    // The comparison that sees a node's fault adds its name and its node.
    return hostname
      ? { ...failure, failedOn: failure.failedOn.filter((each) => each === hostname) }
      : failure;
  };
  const open = baseline.open.map((test) =>
    test.kind === "failure" && !test.fault ? name(test) : test,
  );
  return { ...baseline, open };
}

const faultOf = ({ kind, name }: Workload): KnownFault => ({
  subject: { kind: "workload", name: kind, part: name },
  type: "ReplicasAvailable",
  status: "False",
});

/** Whether there is evidence that a workload had no pod on the halt's nodes when it failed. */
function hasFailedElsewhere(
  baseline: Baseline,
  { key, failedOn }: Failure,
  workload: Workload,
  { workloads: { pods, nodes } }: Reading,
): boolean {
  // No drain has moved a pod that only ran on unchanged nodes. Once version 0.10 has seen the
  // rollout, the entry may instead say where the pod has gone since its failure.
  const working = baseline.workloads[workloadIdOf(workload)]?.working ?? [];
  const changed = changedNodesIn(baseline);
  const ranElsewhere = working.length > 0 && !working.some((each) => changed.includes(each));
  if (ranElsewhere && !baseline.seenBy) return true;

  // If the failure came after the last change, the pods that are older than that are the same pods.
  if (baseline.changes.some(({ earlierRegressions }) => earlierRegressions?.[key])) return false;
  const own = pods.filter((pod) => ownerOf(pod) === `${workload.kind}/${workload.name}`);
  return (
    own.length >= Math.max(1, working.length) &&
    own.every(
      (pod) =>
        Date.parse(pod.metadata.creationTimestamp ?? "") / 1000 < baseline.updatedAt &&
        !failedOn.includes(hostnameOfNode(nodes, nodeNameIn(pod) ?? "")),
    )
  );
}

/**
 * Counts the faults that a node's config may cure as known, while the node awaits that config.
 * Versions up to 0.8 upgraded the whole control plane first, and let such nodes pass. Never store
 * the result, because the rollout's last comparison has to see those faults.
 */
export function withAwaitedFaults(baseline: Baseline, { faults }: Reading): Baseline {
  const awaited = faults.filter(
    (fault) =>
      lastChangeOf(baseline, hostnameIn(fault.subject) ?? "")?.awaitsConfig &&
      mayAwaitConfig(fault),
  );
  return { ...baseline, faults: [...baseline.faults, ...awaited] };
}

/**
 * Whether Talos may have gone back to this image by itself, although the node has another recorded
 * image. Versions up to 0.8 recorded the image of a boot that still waited for its config.
 */
export const mayHaveFallenBack = (baseline: Baseline | undefined, hostname: string, id: string) =>
  baseline?.changes.some(
    (change) => change.hostname === hostname && change.awaitsConfig && change.replaced.includes(id),
  ) === true;

/**
 * Stands in for a release's `faults`, which version 0.2 did not store: whether a pod was down before
 * the rollout, or is down with a node that the baseline lacks.
 *
 * @param pod.workedOn - Where the pod's workload worked before the rollout, if it existed.
 */
export function wasDownBeforeRollout(
  { joined }: Baseline,
  pod: {
    readonly hostname: string;
    readonly workedOn: readonly string[] | undefined;
    readonly isNodeDown: boolean;
    readonly mayHaveCutOffNode: boolean;
    readonly isTerminating: boolean;
  },
): boolean {
  if (joined.includes(pod.hostname)) return pod.workedOn?.includes(pod.hostname) === false;
  // A terminating pod may be an old pod that only looks new because of a revert.
  return pod.isNodeDown && (!pod.mayHaveCutOffNode || pod.isTerminating);
}

/**
 * Whether a node was paused while it lacked a test. Up to version 0.9, its record said so instead
 * of the baseline. The end of a run opens the node's tests there, and calls `afterTestsOpened`.
 */
export const wasLeftUntested = (node: KubernetesNode | undefined) =>
  node?.record?.untested !== undefined;

export const afterTestsOpened: Transition = () => ({ untested: null });
