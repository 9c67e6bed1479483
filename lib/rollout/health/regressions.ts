/**
 * Says what a regression is, and which advice a halt gives first.
 *
 * A reading of the cluster is compared with the baseline, which was taken before the rollout
 * (take-baseline.ts). Other things happen meanwhile, such as Flux's updates. So the nodes that the
 * rollout has changed are also compared with the unchanged nodes, as in a canary analysis.
 *
 * A fault of a node, the control plane or storage is a regression if the baseline does not have it,
 * or has it at a smaller size.
 *
 * A workload is a regression if it is worse than in the baseline (`isWorse`), and:
 *
 * 1. its revision, which is its pod template, is the same, and it had a working pod, or
 * 2. it fails on a changed node while it works on an unchanged node, or
 * 3. it was a regression at the last comparison, so that an update which does not help lifts no halt.
 *    Once the rollout has been reverted, that holds only while the workload fails on a changed node.
 *
 * Any other workload that is worse only gets a warning (`findWorsened`). On a changed node, a pod
 * that keeps crashing has failed even if it runs for minutes (workloads.ts).
 * A DaemonSet that has left a node whose Talos was upgraded lacks that pod.
 *
 * The first advice is to go back if at least one regression points at the rollout:
 *
 * - A workload has the same revision, newly fails on changed nodes only, and can pull its image.
 * - A changed node, or its part of the control plane, has a fault.
 * - Storage or etcd as a whole has a fault, and no unchanged node has broken, which would explain it.
 *
 * Otherwise the first advice is to wait or repair, because going back costs reboots and may not help.
 */

import { type Baseline, isReverted, type KnownWorkload } from "../model/baseline.ts";
import type { Condition } from "../model/conditions.ts";
import { condition, conditionId, hostnameIn, isEssential } from "../model/conditions.ts";
import { keyOf, mayAwaitConfig, severitiesOf, withoutAllowed, worseThan } from "./faults.ts";
import type { Workload, WorkloadObjects, WorkloadPod } from "./workloads.ts";
import { digestOf, hasFailed, isAvailable, workloadsIn } from "./workloads.ts";

/** One reading of a cluster. */
export interface ClusterHealth {
  /** Seconds since the Unix epoch. */
  readonly readAt: number;
  /** The hostnames of the nodes that were read. */
  readonly joined: readonly string[];
  /** Those of them whose last change has not passed verification. */
  readonly unverified: readonly string[];
  /** The conditions of the nodes, the control plane and storage that are not True. */
  readonly faults: readonly Condition[];
  readonly workloads: WorkloadObjects;
  /** When each storage status that is still updated periodically was last refreshed. */
  readonly refreshedAt: Readonly<Record<string, string>>;
  /** The volumes and clusters whose faults may be missing from this reading. */
  readonly unknownStorage: readonly string[];
}

/** What a halt can advise first. The other of the two follows. */
export type FirstAdvice = "go back" | "wait or repair";

/** A condition that is worse than in the baseline. */
export interface Regression extends Condition {
  readonly firstAdvice: FirstAdvice;
  /** For a workload: the nodes on which its pods are unavailable. */
  readonly hostnames?: readonly string[];
  /** For a workload: how many of the pods that it lacks are not Ready. Becoming Ready is progress. */
  readonly remaining?: number;
  /** For a workload whose unavailable pods are all starting: since when the first pod has been. */
  readonly startingSince?: number;
}

/** The first advice of a halt. One regression that points at the rollout is enough to go back. */
export const firstAdviceFor = (regressions: readonly Regression[]): FirstAdvice =>
  regressions.some(({ firstAdvice }) => firstAdvice === "go back") ? "go back" : "wait or repair";

/**
 * Compares a reading with the baseline.
 *
 * @param options.allow - The names that the user allows.
 * @param options.isLast - Whether the rollout ends, so that no config is still to come.
 */
export function findRegressions(
  baseline: Baseline,
  health: ClusterHealth,
  options: { readonly allow?: readonly string[]; readonly isLast?: boolean } = {},
): Regression[] {
  const faults = findNewFaults(baseline, health, options);
  const workloads = findRegressedWorkloads(baseline, health).map((workload) =>
    asRegression(baseline, workload),
  );
  return withoutAllowed([...faults, ...workloads], options.allow);
}

/** The regressions of the nodes, the control plane and storage. */
function findNewFaults(
  baseline: Baseline,
  health: ClusterHealth,
  { isLast = false },
): Regression[] {
  const compared = comparedNodes(baseline, health);
  const awaitsConfig = (hostname: string) =>
    !isLast &&
    baseline.changes.findLast((each) => each.hostname === hostname && each.kind !== "kubernetes")
      ?.awaitsConfig;
  const isCompared = (fault: Condition) => {
    const hostname = hostnameIn(fault.subject);
    if (hostname === undefined) return true;
    return compared.includes(hostname) && !(awaitsConfig(hostname) && mayAwaitConfig(fault));
  };
  const faults = worseThan(severitiesOf(baseline.faults), health.faults.filter(isCompared));
  const touched = [...changedNodes(baseline), ...health.unverified];
  const isOnUnchanged = ({ subject }: Condition) => {
    const hostname = hostnameIn(subject);
    return hostname !== undefined && !touched.includes(hostname);
  };
  const hasUnchangedBroken = faults.some((fault) => isOnUnchanged(fault) && isEssential(fault));
  return faults.map((fault) => {
    const hasOtherCause = hostnameIn(fault.subject) ? isOnUnchanged(fault) : hasUnchangedBroken;
    return { ...fault, firstAdvice: hasOtherCause ? "wait or repair" : "go back" };
  });
}

/** Applies the three rules for workloads at the top of this file. */
function findRegressedWorkloads(baseline: Baseline, health: ClusterHealth): Workload[] {
  const changed = changedNodes(baseline);
  const unchanged = comparedNodes(baseline, health).filter((node) => !changed.includes(node));
  return comparedWorkloads(baseline, health).filter((workload) => {
    const before = baseline.workloads[workloadIdOf(workload)];
    if (!isWorse(before, workload)) return false;
    if (before?.revision === workload.revision && before.working.length > 0) return true;

    const { pods } = workload;
    const failsOnChanged = pods.some((pod) => !isAvailable(pod) && isOn(changed, pod));
    const worksOnUnchanged = pods.some((pod) => pod.state === "working" && isOn(unchanged, pod));
    const wasRegression = keyOf(workloadCondition(workload)) in baseline.regressions;
    if (failsOnChanged) return worksOnUnchanged || wasRegression;
    return wasRegression && !isReverted(baseline);
  });
}

/**
 * Whether a workload has lost a pod that worked, or has more unavailable pods on nodes than it
 * lacked. An autoscaler's new replica that fits on no node is neither.
 *
 * @param before - Undefined for a workload that was created since the baseline.
 */
export function isWorse(before: KnownWorkload | undefined, workload: Workload): boolean {
  const { kind, desired, unavailable, pods } = workload;
  const { working = [], lacking = 0, failing = [] } = before ?? {};
  if (unavailable === 0) return false;
  const down = pods.filter((pod) => !isAvailable(pod));
  // A failing pod that is available for now does not make up for another pod.
  const flaky = pods.filter((pod) => isAvailable(pod) && failing.includes(pod.id)).length;

  // Only a DaemonSet's pods stay on their nodes. The pods of other workloads are counted.
  const hasLostPod =
    kind === "DaemonSet"
      ? down.some((pod) => isOn(working, pod))
      : desired - unavailable - flaky < working.length;
  const downOnNodes = down.filter(({ hostname }) => hostname !== undefined).length;
  return hasLostPod || Math.min(unavailable, downOnNodes) > lacking - flaky;
}

/** Adds what the wait and the advice need to know about a workload that has regressed. */
function asRegression(baseline: Baseline, workload: Workload): Regression {
  const down = workload.pods.filter((pod) => !isAvailable(pod));
  const before = baseline.workloads[workloadIdOf(workload)];
  const newlyDown = down.filter(
    ({ id, hostname }) => hostname !== undefined && !before?.failing.includes(id),
  );
  const changed = changedNodes(baseline);
  // A bad update looks like damage if it reaches a rebooted node first, and so does a rate limit
  // of a registry if a pod has moved there.
  const pointsAtRollout =
    before?.revision === workload.revision &&
    newlyDown.every((pod) => isOn(changed, pod)) &&
    newlyDown.some(({ state }) => state !== "cannot pull");

  const ready = down.filter(({ state }) => state === "between crashes");
  const starts = down.flatMap(({ startingSince }) => startingSince ?? []);
  const areStarting = down.length > 0 && starts.length === down.length;
  return {
    ...workloadCondition(workload),
    firstAdvice: pointsAtRollout ? "go back" : "wait or repair",
    hostnames: down.flatMap(({ hostname }) => hostname ?? []),
    remaining: Math.max(0, workload.unavailable - ready.length),
    startingSince: areStarting ? Math.min(...starts) : undefined,
  };
}

/** A workload's regression, and the changed nodes on which its pods have failed. */
export type Damage = Regression & { readonly hostnames: readonly string[] };

/**
 * Finds the regressions that one reading can blame on the rollout: those of workloads whose pods
 * have failed on a changed node. A node that is unverified or broken has faults of its own to show.
 *
 * @param options.startSeconds - How long a pod may take to start.
 */
export function findDamage(
  baseline: Baseline,
  health: ClusterHealth,
  options: { readonly allow: readonly string[]; readonly startSeconds: number },
): Damage[] {
  const failing = health.faults.filter(isEssential).map(({ subject }) => hostnameIn(subject));
  const changed = changedNodes(baseline).filter(
    (hostname) => ![...health.unverified, ...failing].includes(hostname),
  );
  const isOverdue = ({ startingSince = Infinity }: WorkloadPod) =>
    health.readAt - startingSince >= options.startSeconds;
  const damage = findRegressedWorkloads(baseline, health).map((workload) => ({
    ...asRegression(baseline, workload),
    hostnames: workload.pods
      .filter((pod) => isOn(changed, pod) && (hasFailed(pod) || isOverdue(pod)))
      .flatMap(({ hostname }) => hostname ?? []),
  }));
  return withoutAllowed(damage, options.allow).filter(({ hostnames }) => hostnames.length > 0);
}

/** Lists all that is worse than in the baseline, including what halts no rollout or is allowed. */
export function findWorsened(baseline: Baseline, health: ClusterHealth): Condition[] {
  const workloads = comparedWorkloads(baseline, health).flatMap((workload) => {
    const before = baseline.workloads[workloadIdOf(workload)];
    if (!before) return [];
    // An autoscaler does that if the change has broken what the workload needs.
    if (workload.desired === 0 && before.working.length > 0)
      return workloadCondition(workload, "was scaled to zero");
    const lacksMore = workload.unavailable > before.lacking;
    return lacksMore ? workloadCondition(workload) : [];
  });
  const all = [...findRegressions(baseline, health, { isLast: true }), ...workloads];
  return [...new Map(all.map((fault) => [conditionId(fault), fault])).values()];
}

/** The workloads that lack replicas, whether or not they did before. */
export const findWorkloadFaults = ({ workloads, joined, readAt }: ClusterHealth) =>
  workloadsIn(workloads, { compared: joined, changed: [], now: readAt })
    .filter(({ unavailable }) => unavailable > 0)
    .map((workload) => workloadCondition(workload));

/** The states of a reading's workloads, given what the rollout has changed. */
export function comparedWorkloads(baseline: Baseline, health: ClusterHealth): Workload[] {
  const compared = comparedNodes(baseline, health);
  const scope = { compared, changed: changedNodes(baseline), now: health.readAt };
  // Only upgrades count, because a new config may remove a node's label on purpose.
  const upgraded = compared.filter((node) =>
    baseline.changes.some(({ hostname, kind }) => hostname === node && kind === "talos"),
  );
  return workloadsIn(health.workloads, scope).map((workload) => {
    if (workload.kind !== "DaemonSet") return workload;
    const working = baseline.workloads[workloadIdOf(workload)]?.working ?? [];
    const workedOn = upgraded.filter((node) => working.includes(node));
    return withVanishedPods(workload, workedOn);
  });
}

/**
 * Gives a DaemonSet a failed pod for each of these nodes that it has left. A DaemonSet shrinks when
 * a node loses the label of a device, and then seems to lack nothing.
 */
function withVanishedPods(daemonSet: Workload, hostnames: readonly string[]): Workload {
  const left = hostnames.filter((node) => !daemonSet.pods.some((pod) => pod.hostname === node));
  if (left.length === 0) return daemonSet;
  const vanished = left.map((hostname) => ({ id: hostname, hostname, state: "failed" }) as const);
  const pods = [...daemonSet.pods, ...vanished];
  return {
    ...daemonSet,
    pods,
    desired: pods.length,
    unavailable: pods.filter((pod) => !isAvailable(pod)).length,
    cause: `it no longer runs on ${left.join(", ")}`,
  };
}

/** A node that has joined since is not expected to be healthy before the `ready` step. */
const comparedNodes = (baseline: Baseline, { joined }: ClusterHealth) =>
  joined.filter((hostname) => baseline.joined.includes(hostname));

const changedNodes = ({ changes }: Baseline) => changes.map(({ hostname }) => hostname);

const isOn = (hostnames: readonly string[], { hostname }: WorkloadPod) =>
  hostname !== undefined && hostnames.includes(hostname);

/** The key of a workload's entry in the baseline. */
export const workloadIdOf = ({ kind, name }: Workload) => digestOf([kind, name]);

/** `ReplicasAvailable`, which is False. */
function workloadCondition(workload: Workload, problem?: string): Condition {
  const { kind, name, desired, unavailable, cause } = workload;
  const lack = kind === "APIService" ? "is unavailable" : `lacks ${unavailable} of ${desired} pods`;
  return condition({ kind: "workload", name: kind, part: name }, "ReplicasAvailable", {
    reason: "Unavailable",
    message: `${kind} ${name} ${problem ?? `${lack}${cause && ` (${cause})`}`}`,
    count: unavailable,
  });
}
