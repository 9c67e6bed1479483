/** What a comparison with the baseline looks at, and what it finds (regressions.ts). */

import {
  isAvailable,
  type Workload,
  type WorkloadObjects,
  type WorkloadPod,
  workloadIdOf,
  workloadsIn,
} from "../health/workloads.ts";
import { type Baseline, changedNodesIn, hasUpgraded, testsIn } from "../model/baseline.ts";
import { type Condition, condition, hostnameIn } from "../model/conditions.ts";
import { withFlappingPods } from "./flapping.ts";

export interface ClusterHealth {
  /** The cluster's time before the first request, in seconds since the Unix epoch. */
  readonly readAt: number;
  /** The hostnames of the nodes that were read. */
  readonly joined: readonly string[];
  /** The hostnames in `joined` whose last change has not passed verification. */
  readonly unverified: readonly string[];
  /** The conditions of the nodes, the control plane and storage that are not True. */
  readonly faults: readonly Condition[];
  readonly workloads: WorkloadObjects;
  /** When each storage status that is still updated periodically was last refreshed. */
  readonly refreshedAt: Readonly<Record<string, string>>;
  /** The volumes and storage clusters whose state is unknown, so `faults` may lack their faults. */
  readonly unknownStorage: readonly string[];
}

/**
 * What the error of a halted rollout advises first.
 *
 * The first advice is to undo the rollout ("go back") if at least one regression points at it:
 *
 * - A workload has the same revision, newly fails on changed nodes only, and can pull its image.
 *   Once the rollout has changed a plain object, every node counts as changed.
 * - A workload belongs to a release that the rollout has changed.
 * - A changed node, or its part of the control plane, has a fault.
 * - An unchanged node is cut off, which a changed node may have done (between-nodes.ts).
 * - Storage or etcd as a whole has a fault, and no unchanged node has broken or stopped answering.
 *   Such a node would explain the fault, as would failed copies that are all on unchanged nodes.
 *
 * Otherwise the first advice is to find the cause, because undoing the rollout costs reboots and
 * may not help. Two cheaper remedies come first where they apply: more time for starting pods
 * (advice.ts), and uncordoning a node (gates/baseline/explain-stop.ts).
 */
export type FirstAdvice = "go back" | "find the cause";

/** A condition that is worse than in the baseline. */
export interface Regression extends Condition {
  readonly firstAdvice: FirstAdvice;
  /** The nodes on which a workload's pods are unavailable, or copies of data have failed. */
  readonly hostnames?: readonly string[];
  /** For a workload: how many of its unavailable pods are not Ready. A decrease is progress. */
  readonly remaining?: number;
  /** For a workload or a Service whose pods may only be starting: when the first of them began. */
  readonly startingSince?: number;
  /** For a workload: whether one of its pods is waiting for a node. */
  readonly hasUnscheduledPod?: boolean;
  /** For a workload: whether it has so far only lost pods on nodes that are not Ready. */
  readonly isDownWithNode?: boolean;
  /**
   * For a probe, unless it has no clear result: whether it shows a failure in the cluster, or may
   * be due to a service outside, such as a registry or a time server.
   */
  readonly probeBlames?: "cluster" | "outside";
}

/** Lists the hostnames of the nodes on which a regression shows. Empty if that is not known. */
export const placesOf = ({ subject, hostnames }: Pick<Regression, "subject" | "hostnames">) =>
  hostnames ?? [hostnameIn(subject) ?? []].flat();

/** Computes the state of each workload, taking into account which nodes the rollout has changed. */
export function comparedWorkloads(baseline: Baseline, health: ClusterHealth): Workload[] {
  const compared = comparedNodes(baseline, health);
  // A release's rolling update stops at its first bad pod, so pausing that pod's node would hide
  // all of the damage.
  const paused = {
    hostnames: baseline.joined.filter((hostname) => !health.joined.includes(hostname)),
    releases: testsIn(baseline, "workloads").map(({ release }) => release),
  };
  const scope = { compared, changed: changedNodesIn(baseline), paused, now: health.readAt };
  // Look for vanished and flapping pods only after upgrades. A new config may remove a node's label
  // on purpose, and a kubelet that restarts resets the readiness of its pods.
  const upgraded = compared.filter((node) => hasUpgraded(baseline, node));
  const workloads = workloadsIn(health.workloads, scope);
  return withFlappingPods(workloads, upgraded, baseline.unsteady).map((workload) => {
    if (workload.kind !== "DaemonSet") return workload;
    const working = baseline.workloads[workloadIdOf(workload)]?.working ?? [];
    const workedOn = upgraded.filter((node) => working.includes(node));
    return withVanishedPods(workload, workedOn, baseline.updatedAt);
  });
}

/**
 * Adds a failed pod to a DaemonSet for each of these nodes on which it no longer has a pod. When a
 * node loses the label of a device, the DaemonSet shrinks, and would otherwise look complete.
 *
 * @param changedAt - When a node was last changed. The label may only be late, so the pod counts as
 *   starting since then.
 */
function withVanishedPods(
  daemonSet: Workload,
  hostnames: readonly string[],
  changedAt: number,
): Workload {
  const left = hostnames.filter((node) => !daemonSet.pods.some((pod) => pod.hostname === node));
  if (left.length === 0) return daemonSet;
  const vanished = left.map(
    (hostname) => ({ id: hostname, hostname, state: "failed", startingSince: changedAt }) as const,
  );
  const pods = [...daemonSet.pods, ...vanished];
  return {
    ...daemonSet,
    pods,
    desired: pods.length,
    unavailable: pods.filter((pod) => !isAvailable(pod)).length,
    cause: `it no longer runs on ${left.join(", ")}`,
  };
}

/**
 * The nodes to compare. A node that has joined since the baseline was taken is left out unless the
 * rollout has changed it, because it need not be healthy before the `ready` step.
 */
export function comparedNodes(baseline: Baseline, { joined }: ClusterHealth): string[] {
  const known = [...baseline.joined, ...changedNodesIn(baseline)];
  return joined.filter((hostname) => known.includes(hostname));
}

export const isOn = (hostnames: readonly string[], { hostname }: WorkloadPod) =>
  hostname !== undefined && hostnames.includes(hostname);

/** Builds a False `ReplicasAvailable` condition for a workload. */
export function workloadCondition(workload: Workload, problem?: string): Condition {
  const { kind, name, desired, unavailable, cause } = workload;
  const lack =
    kind === "APIService" ? "is unavailable" : `has ${unavailable} of ${desired} pods unavailable`;
  return condition({ kind: "workload", name: kind, part: name }, "ReplicasAvailable", {
    reason: "Unavailable",
    message: `${kind} ${name} ${problem ?? `${lack}${cause && ` (${cause})`}`}`,
    count: unavailable,
  });
}
