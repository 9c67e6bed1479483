/**
 * Decides which faults are regressions, which halt a rollout, and what to advise the user first.
 *
 * The cluster's current health is compared with the baseline, which was taken before the rollout
 * (take-baseline.ts). The rollout is not the only thing that changes the cluster: Flux updates
 * workloads too. So the nodes that the rollout has changed are also compared with the unchanged
 * nodes, as in a canary analysis.
 *
 * A fault of a node, the control plane or storage is a regression if the baseline does not have the
 * fault, or has it with a lower severity, such as fewer affected volumes. So is the loss of a Node
 * object, without which the node and its pods cannot be compared.
 *
 * `findRegressedWorkloads` has the rules for workloads, and `FirstAdvice` those for the advice.
 */

import { isObjectName } from "../../util/object-names.ts";
import { mayComeFromOtherNode } from "../health/between-nodes.ts";
import {
  keyOf,
  mayAwaitConfig,
  severitiesOf,
  withoutAllowed,
  worseThan,
} from "../health/faults.ts";
import {
  hasFailed,
  isAvailable,
  type Workload,
  type WorkloadObjects,
  type WorkloadPod,
  workloadIdOf,
  workloadsIn,
} from "../health/workloads.ts";
import {
  awaitsConfig,
  type Baseline,
  changedNodesIn,
  failingIn,
  hasClusterWideChange,
  hasUpgraded,
  isReverted,
  type KnownWorkload,
  releasesIn,
} from "../model/baseline.ts";
import {
  type Condition,
  condition,
  conditionId,
  failing,
  hostnameIn,
  isEssential,
  missingNode,
} from "../model/conditions.ts";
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

/** Selects the first advice, which is "go back" if even one regression points at the rollout. */
export const firstAdviceFor = (regressions: readonly Regression[]): FirstAdvice =>
  regressions.some(({ firstAdvice }) => firstAdvice === "go back") ? "go back" : "find the cause";

/**
 * Compares the cluster's health with the baseline, and returns the regressions.
 *
 * @param options.allow - The names of the faults that the user accepts.
 * @param options.isLast - Whether this is the rollout's last comparison, so that no node is still
 *   waiting for its config.
 */
export function findRegressions(
  baseline: Baseline,
  health: ClusterHealth,
  options: { readonly allow?: readonly string[]; readonly isLast?: boolean } = {},
): Regression[] {
  const faults = findNewFaults(baseline, health, options.isLast);
  // At the end of a run, actions/release.ts judges the workloads of the changed releases.
  const releases = options.isLast ? [] : releasesIn(baseline);
  const workloads = findRegressedWorkloads(baseline, health, releases).map((workload) => ({
    ...asRegression(baseline, workload),
    isDownWithNode: !wasOwnRegression(baseline, workload) && isOnlyOnDownNodes(workload, health),
  }));
  return withoutAllowed([...faults, ...workloads], options.allow);
}

/** Whether a workload was a regression at the last comparison, and not only with its nodes. */
function wasOwnRegression({ regressions, downWithNodes }: Baseline, workload: Workload): boolean {
  const key = keyOf(workloadCondition(workload));
  return key in regressions && !downWithNodes?.includes(key);
}

/** Whether a workload has lost pods on nodes that are not Ready, and on no other node. */
function isOnlyOnDownNodes({ pods }: Workload, { faults }: ClusterHealth): boolean {
  const down = failing(faults)
    .filter(({ type }) => type === "NodeReady")
    .flatMap(({ subject }) => hostnameIn(subject) ?? []);
  const lost = pods.filter((pod) => !isAvailable(pod) && pod.hostname !== undefined);
  return lost.length > 0 && lost.every((pod) => isOn(down, pod));
}

/** The regressions of the nodes, the control plane and storage. */
function findNewFaults(baseline: Baseline, health: ClusterHealth, isLast = false): Regression[] {
  const compared = comparedNodes(baseline, health);
  const isCompared = (fault: Condition) => {
    const hostname = hostnameIn(fault.subject);
    if (hostname === undefined) return true;
    // Only for a rollout that was begun by version 0.8 or older.
    const isExpected = !isLast && awaitsConfig(baseline, hostname) && mayAwaitConfig(fault);
    return compared.includes(hostname) && !isExpected;
  };
  const lost = health.workloads.nodes.filter(
    ({ hostname }) => baseline.joined.includes(hostname) && !compared.includes(hostname),
  );
  const faults = [
    ...lost.map(missingNode),
    ...worseThan(severitiesOf(baseline.faults), health.faults.filter(isCompared)),
  ];

  // The rollout is not blamed for a fault of a node that it has neither changed nor cut off.
  const touched = [...changedNodesIn(baseline), ...health.unverified];
  const isUnrelated = ({ subject }: Condition) => {
    const hostname = hostnameIn(subject);
    if (hostname === undefined || touched.includes(hostname)) return false;
    return !mayComeFromOtherNode(faults.filter((each) => hostnameIn(each.subject) === hostname));
  };
  const isUnrelatedNodeDown = faults.some((fault) => isUnrelated(fault) && isEssential(fault));
  return faults.map((fault) => {
    // `LocalPolicy`: going back would not return a Service's pod to the node that announces its
    // address. `NoneAnswers`: this computer may have moved to another network.
    const hasOtherCause = hostnameIn(fault.subject)
      ? isUnrelated(fault)
      : isUnrelatedNodeDown || ["LocalPolicy", "NoneAnswers"].includes(fault.reason);
    return { ...fault, firstAdvice: hasOtherCause ? "find the cause" : "go back" };
  });
}

/**
 * A workload is a regression if it is worse than in the baseline (`isWorse`), and:
 *
 * 1. it had a working pod, and its revision (its pod template) is unchanged, or belongs to a
 *    release that the rollout has changed, or
 * 2. it fails on a changed node while it works on an unchanged node, or
 * 3. it was a regression at the last comparison. This keeps an update of the workload that does not
 *    help from ending the halt. Once the rollout has been reverted, this rule applies only while
 *    the workload fails on a changed node. It does not apply to a workload that was only down with
 *    its nodes, whose own faults hold the halt, or
 * 4. it had a working pod, was updated, and now crashes where the rollout has made a change, while
 *    no unchanged node shows whether the update is to blame (`crashesWithoutComparison`).
 *
 * A regression does not end because the workload is scaled to zero, as an autoscaler may do to an
 * app that has stopped working.
 *
 * A pod that had crashed shortly before the baseline may fail again. Only if it had been running
 * for minutes since, its failure counts for rules 2 and 3.
 *
 * Any other workload that is worse only gets a warning (`findWorsened`). On a changed node, a pod
 * that keeps crashing counts as failed even if it runs for minutes (workloads.ts). If a DaemonSet
 * no longer has a pod on a node whose Talos was upgraded, that pod counts as failed too. So do pods
 * that begin to flap on upgraded nodes, and not on the others (flapping.ts).
 *
 * @param releases - The changed releases, whose workloads meet rule 1 even with a new revision.
 */
function findRegressedWorkloads(
  baseline: Baseline,
  health: ClusterHealth,
  releases: readonly string[] = [],
): Workload[] {
  // A Kubernetes upgrade leaves the kubelets alone, so pods that work after it still show that
  // their revision is sound. Without this, a cluster without workers would have no unchanged node.
  const unchanged = comparedNodes(baseline, health).filter((node) =>
    baseline.changes.every(({ hostname, kind }) => hostname !== node || kind === "kubernetes"),
  );
  return comparedWorkloads(baseline, health).filter((workload) => {
    const before = baseline.workloads[workloadIdOf(workload)];
    const isComparable = before?.revision === workload.revision || belongsTo(releases, workload);
    const meetsRule1 = isComparable && before?.working.length && isWorse(before, workload);
    if (meetsRule1) return true;
    const wasRegression = keyOf(workloadCondition(workload)) in baseline.regressions;
    if (workload.desired === 0) return wasRegression && !isReverted(baseline);
    // For rules 2 and 3, a pod that had recovered from its crash has no excuse to fail again.
    if (!isWorse(before, workload, ["recovered"])) return false;

    const failsOnChanged = failsOnChangedNode(baseline, workload);
    const worksOnUnchanged = workload.pods.some(
      (pod) => ["working", "recovered"].includes(pod.state) && isOn(unchanged, pod),
    );
    const meetsRule2 = failsOnChanged && worksOnUnchanged;
    const meetsRule3 =
      wasOwnRegression(baseline, workload) && (failsOnChanged || !isReverted(baseline));
    return meetsRule2 || meetsRule3 || crashesWithoutComparison(baseline, workload);
  });
}

/** Whether a workload is part of one of these releases, or is one of these objects. */
const belongsTo = (names: readonly string[], { kind, name, release = "" }: Workload): boolean =>
  names.includes(release) || names.includes(`${kind}.apps/${name}`);

/** Whether nothing that the rollout has changed can have affected a pod's node. */
const isUntouched = (baseline: Baseline, pod: WorkloadPod) =>
  !hasClusterWideChange(baseline) && !isOn(changedNodesIn(baseline), pod);

/** Whether one of a workload's pods has failed where the rollout cannot be the cause. */
export const failsOnUntouchedNode = (baseline: Baseline, { pods }: Workload) =>
  pods.some((pod) => hasFailed(pod) && isUntouched(baseline, pod));

/** Whether either the rollout or the workload's own update has made a working workload crash. */
function crashesWithoutComparison(baseline: Baseline, workload: Workload): boolean {
  const before = baseline.workloads[workloadIdOf(workload)];
  if (!before?.working.length || (isReverted(baseline) && !baseline.releases)) return false;
  // actions/release.ts judges the workloads of the changed releases.
  if (belongsTo(releasesIn(baseline), workload)) return false;
  if ([before.revision, before.brokenRevision].includes(workload.revision)) return false;
  const crashes = workload.pods.some((pod) => hasFailed(pod) && pod.state !== "cannot pull");
  return crashes && !failsOnUntouchedNode(baseline, workload);
}

/** Whether one of a workload's pods is unavailable on a node that the rollout has changed. */
export const failsOnChangedNode = (baseline: Baseline, { pods }: Workload) =>
  pods.some((pod) => !isAvailable(pod) && isOn(changedNodesIn(baseline), pod));

/** The states of a pod that is Ready, but has crashed recently. */
export const flakyStates = ["restarted", "recovered"] as const;

/** Lists the pods that may fail because they did in the baseline. Pods in `mustWork` may not. */
const excusedPodsOf = (before: KnownWorkload | undefined, mustWork: readonly string[]) =>
  before?.lacking.filter(({ state }) => !mustWork.includes(state)) ?? [];

/**
 * Whether a workload is worse than in the baseline. That is the case if it has lost a pod that
 * worked, or if more of its scheduled pods are unavailable than the baseline excuses.
 *
 * For example, a Deployment wants three pods, and in the baseline two worked and one was failing:
 *
 * - One pod is unavailable now. The baseline excuses one, so the Deployment is not worse.
 * - Two pods are unavailable. The Deployment is worse.
 * - The failing pod is Ready for the moment, and another pod is unavailable. The Deployment is
 *   worse, because the excuse belongs to the pod that was failing.
 * - An autoscaler adds a fourth pod, which fits on no node. The Deployment is not worse.
 *
 * @param before - Undefined for a workload that was created since the baseline.
 * @param mustWork - A pod that had one of these states in the baseline has no excuse to fail.
 */
export function isWorse(
  before: KnownWorkload | undefined,
  workload: Workload,
  mustWork: readonly (typeof flakyStates)[number][] = [],
): boolean {
  const { kind, desired, unavailable, pods } = workload;
  if (unavailable === 0) return false;
  // The hostname of each pod that worked, so the length is the number of those pods.
  const workedOn = before?.working ?? [];
  const lackedBefore = excusedPodsOf(before, mustWork);
  const failedBefore = failingIn({ lacking: lackedBefore });
  const down = pods.filter((pod) => !isAvailable(pod));
  // A pod that was failing in the baseline and is available for now does not offset a lost pod.
  const upForNow = pods.filter((pod) => isAvailable(pod) && failedBefore.includes(pod.id)).length;

  // A DaemonSet's pods stay on their nodes, so compare them by node. Count any other pods.
  const reliablyUp = desired - unavailable - upForNow;
  const hasLostWorkingPod =
    kind === "DaemonSet" ? down.some((pod) => isOn(workedOn, pod)) : reliablyUp < workedOn.length;

  const scheduledDown = down.filter(({ hostname }) => hostname !== undefined).length;
  // A surplus pod, as during a rolling update, can be down without making the workload lack a pod.
  const missingOnNodes = Math.min(unavailable, scheduledDown);
  const excused = lackedBefore.length - upForNow;
  return hasLostWorkingPod || missingOnNodes > excused;
}

/** Converts a regressed workload into a `Regression`, with its progress and the first advice. */
function asRegression(baseline: Baseline, workload: Workload): Regression {
  const down = workload.pods.filter((pod) => !isAvailable(pod));
  const before = baseline.workloads[workloadIdOf(workload)];
  const failedBefore = failingIn({ lacking: excusedPodsOf(before, ["recovered"]) });
  const newlyDown = down.filter(
    ({ id, hostname }) => hostname !== undefined && !failedBefore.includes(id),
  );
  const changed = changedNodesIn(baseline);
  const isOfChangedRelease = belongsTo(releasesIn(baseline), workload);
  // An object, such as a NetworkPolicy, reaches the pods of every node.
  const hasChangedObject = releasesIn(baseline).some(isObjectName);
  // Do not blame the rollout for a new revision or for a failed pull. A bad update of the workload
  // may reach a rebooted node first, and a pod that has moved there may hit a registry's rate
  // limit.
  const pointsAtRollout =
    before?.revision === workload.revision &&
    (hasChangedObject || newlyDown.every((pod) => isOn(changed, pod))) &&
    newlyDown.some(({ state }) => state !== "cannot pull");

  const betweenCrashes = down.filter(({ state }) => state === "between crashes");
  const starts = down.flatMap(({ startingSince }) => startingSince ?? []);
  const areStarting = down.length > 0 && starts.length === down.length;
  const fault =
    workload.desired === 0
      ? { ...workloadCondition(workload, "had failed, and was then scaled to zero"), count: 1 }
      : workloadCondition(workload);
  const doubt = crashesWithoutComparison(baseline, workload)
    ? ". It was updated meanwhile, so the cause may be that update or this rollout"
    : "";
  return {
    ...fault,
    message: fault.message + doubt,
    firstAdvice: pointsAtRollout || isOfChangedRelease ? "go back" : "find the cause",
    hostnames: down.flatMap(({ hostname }) => hostname ?? []),
    remaining: Math.max(0, workload.unavailable - betweenCrashes.length),
    startingSince: areStarting ? Math.min(...starts) : undefined,
    hasUnscheduledPod: down.some(({ state }) => state === "unscheduled"),
  };
}

// Other comparisons, for errors, warnings and previews

/** A workload's regression, and the changed nodes on which its pods have failed. */
export type Damage = Regression & { readonly hostnames: readonly string[] };

/**
 * Finds the regressions that can be blamed on the rollout without waiting: workloads whose pods
 * have failed on a changed node. Nodes that are unverified, broken or silent are left out, because
 * their own faults are reported instead.
 *
 * @param options.startSeconds - How long a pod may take to start.
 */
export function findDamage(
  baseline: Baseline,
  health: ClusterHealth,
  options: { readonly allow: readonly string[]; readonly startSeconds: number },
): Damage[] {
  const broken = health.faults.filter(isEssential).map(({ subject }) => hostnameIn(subject));
  const changed = changedNodesIn(baseline).filter(
    (hostname) => ![...health.unverified, ...broken].includes(hostname),
  );
  const isOverdue = ({ startingSince }: WorkloadPod) =>
    startingSince !== undefined && health.readAt - startingSince >= options.startSeconds;
  const damage = findRegressedWorkloads(baseline, health).map((workload) => ({
    ...asRegression(baseline, workload),
    hostnames: workload.pods
      .filter((pod) => isOn(changed, pod) && (hasFailed(pod) || isOverdue(pod)))
      .flatMap(({ hostname }) => hostname ?? []),
  }));
  return withoutAllowed(damage, options.allow).filter(({ hostnames }) => hostnames.length > 0);
}

/** Lists everything that is worse than in the baseline, even if it is allowed or no regression. */
export function findWorsened(baseline: Baseline, health: ClusterHealth): Condition[] {
  const workloads = comparedWorkloads(baseline, health).flatMap((workload) => {
    const before = baseline.workloads[workloadIdOf(workload)];
    if (!before) return workload.pods.some(hasFailed) ? workloadCondition(workload) : [];
    // An autoscaler may scale a workload to zero if the change has broken what the workload needs.
    if (workload.desired === 0 && before.working.length > 0)
      return workloadCondition(workload, "was scaled to zero");
    const lacksMore = workload.unavailable > excusedPodsOf(before, flakyStates).length;
    return lacksMore ? workloadCondition(workload) : [];
  });
  // These workloads would be regressions if their pods had been steady before the rollout.
  const inDoubt = findRegressedWorkloads({ ...baseline, unsteady: [] }, health).map((workload) =>
    workloadCondition(workload, "loses its readiness at times, but may have done so before"),
  );
  const all = [...inDoubt, ...findRegressions(baseline, health, { isLast: true }), ...workloads];
  // If a workload is listed twice, the later and more certain message wins.
  return [...new Map(all.map((fault) => [conditionId(fault), fault])).values()];
}

/**
 * Like `findWorsened`, after a node's reset. A DaemonSet still counts the removed node, so it is
 * left out if it works on all the remaining nodes on which it has worked before.
 */
export function findWorsenedByRemoval(baseline: Baseline, health: ClusterHealth): Condition[] {
  const isIntact = (workload: Workload) => {
    const { working = [] } = baseline.workloads[workloadIdOf(workload)] ?? {};
    const worksOn = (hostname: string) =>
      workload.pods.some((pod) => pod.hostname === hostname && isAvailable(pod));
    const remaining = working.filter((hostname) => health.joined.includes(hostname));
    return workload.kind === "DaemonSet" && remaining.every(worksOn);
  };
  const intact = comparedWorkloads(baseline, health)
    .filter(isIntact)
    .map((workload) => conditionId(workloadCondition(workload)));
  return findWorsened(baseline, health).filter((fault) => !intact.includes(conditionId(fault)));
}

/** The workloads that lack replicas, whether or not they did before. */
export const findWorkloadFaults = ({
  workloads,
  joined,
  readAt,
}: Omit<ClusterHealth, "unverified">) =>
  workloadsIn(workloads, { compared: joined, changed: [], now: readAt })
    .filter(({ unavailable }) => unavailable > 0)
    .map((workload) => workloadCondition(workload));

/**
 * Whether all regressions may only be what an interrupted run has left: a node that is still
 * booting or cordoned, pods that are starting, or storage that is catching up. This only chooses a
 * preview's words. The gates wait either way.
 *
 * @param timeoutSeconds - How long a node or a pod may take to start.
 */
export function mayClear(
  { updatedAt }: Baseline,
  { unverified, readAt }: ClusterHealth,
  regressions: readonly Regression[],
  timeoutSeconds: number,
): boolean {
  const isRecent = (time?: number) => time !== undefined && readAt - time < timeoutSeconds;
  return regressions.every((regression) => {
    const { subject, isPermanent, hostnames = [], startingSince } = regression;
    const hostname = hostnameIn(subject);
    if (hostname) return unverified.includes(hostname) && isRecent(updatedAt) && !isPermanent;
    const isCatchingUp = "mayBeRecovering" in regression && regression.mayBeRecovering;
    const isOnlyOnUnverified =
      unverified.length > 0 && hostnames.every((each) => unverified.includes(each));
    return isRecent(startingSince) || isCatchingUp || isOnlyOnUnverified;
  });
}

// What is compared

/** Computes the state of each workload, taking into account which nodes the rollout has changed. */
export function comparedWorkloads(baseline: Baseline, health: ClusterHealth): Workload[] {
  const compared = comparedNodes(baseline, health);
  // A release's rolling update stops at its first bad pod, so pausing that pod's node would hide
  // all of the damage.
  const paused = {
    hostnames: baseline.joined.filter((hostname) => !health.joined.includes(hostname)),
    releases: (baseline.releases ?? []).flatMap((each) => (each.isRolledOut ? [] : each.name)),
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
function comparedNodes(baseline: Baseline, { joined }: ClusterHealth): string[] {
  const known = [...baseline.joined, ...changedNodesIn(baseline)];
  return joined.filter((hostname) => known.includes(hostname));
}

const isOn = (hostnames: readonly string[], { hostname }: WorkloadPod) =>
  hostname !== undefined && hostnames.includes(hostname);

/** Builds a False `ReplicasAvailable` condition for a workload. */
function workloadCondition(workload: Workload, problem?: string): Condition {
  const { kind, name, desired, unavailable, cause } = workload;
  const lack =
    kind === "APIService" ? "is unavailable" : `has ${unavailable} of ${desired} pods unavailable`;
  return condition({ kind: "workload", name: kind, part: name }, "ReplicasAvailable", {
    reason: "Unavailable",
    message: `${kind} ${name} ${problem ?? `${lack}${cause && ` (${cause})`}`}`,
    count: unavailable,
  });
}
