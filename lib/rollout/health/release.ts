/**
 * Decides whether a workload of a Helm release is rolled out: every pod has the newest template, and
 * is Ready. Helm's own wait cannot decide that. It passes while `maxUnavailable` pods are down, which
 * may be all pods, and it never passes while one node is switched off.
 *
 * These pods are not waited for, and only cause a warning:
 *
 * - A pod on a node that is paused, or that was broken before the rollout.
 * - A DaemonSet's pod that had failed on its node before the rollout, while it worked elsewhere.
 * - A replica that fits on no node, if no fewer replicas work than before, and at least one does.
 *   For example, Cilium's chart wants two operators on different nodes, even on a single node.
 * - An outdated pod that Kubernetes does not replace by itself, as with the strategy `OnDelete`.
 */

import type { Pod } from "../../clients/kubernetes/types.ts";
import type { Baseline } from "../model/baseline.ts";
import { type Condition, condition, isEssential } from "../model/conditions.ts";
import type { NodeRef } from "../model/declared.ts";
import { hostnameOfNode } from "../model/node-names.ts";
import { isPodReady, mayBeCrashLooping } from "../model/pods.ts";
import { workloadIdOf } from "./regressions.ts";
import { type Controller, daemonCountOf, isTerminating, nodeNameIn } from "./workloads.ts";

/** A Deployment, StatefulSet or DaemonSet, with the pods that have not ended. */
export interface ReleaseWorkload {
  readonly kind: string;
  readonly object: Controller;
  readonly pods: readonly Pod[];
  /** Those of `pods` that were made from an earlier template. */
  readonly outdated: readonly Pod[];
}

/** How far a workload's update has come. */
export interface WorkloadProgress {
  /** True once the workload is rolled out. Otherwise `count` says how many pods are not. */
  readonly condition: Condition;
  /** Says which pods were not waited for, if any. */
  readonly warning?: string;
  /**
   * The next pod to replace, if a DaemonSet's update may be stuck. Kubernetes counts the pod of a
   * node that is down towards `maxUnavailable`, and then replaces no working pod.
   */
  readonly stuckAt?: Pod;
  /** The hostnames of the nodes with a pod that has to work, and does not. */
  readonly awaitedOn?: readonly string[];
}

/** What a workload is judged against. */
interface Scope {
  /** The declared nodes that are not paused. */
  readonly peers: readonly NodeRef[];
  readonly baseline: Baseline;
  /** Seconds since the Unix epoch. */
  readonly now: number;
}

/** Applies the rules at the top of this file. */
export function judgeWorkload(workload: ReleaseWorkload, scope: Scope): WorkloadProgress {
  const { kind, object, pods, outdated } = workload;
  const desired = kind === "DaemonSet" ? daemonCountOf(object, pods) : (object.spec.replicas ?? 1);
  const name = nameOf(object);
  const awaiting = (count: number, problem: string) =>
    condition(
      { kind: "workload", name: kind, part: name },
      "ReplicasAvailable",
      count > 0 && { reason: "NotRolledOut", message: `${kind} ${name} ${problem}`, count },
    );
  // Until then, the newest revision is that of the previous template.
  if ((object.status?.observedGeneration ?? 0) < (object.metadata.generation ?? 0))
    return { condition: awaiting(Math.max(1, desired), "has not been seen by its controller yet") };

  const isWorking = (pod: Pod) => works(pod, scope.now);
  const { awaited, done, toReplace, excused, withoutRoom } = sortPods(workload, scope);
  const awaitedOn = awaited
    .filter((pod) => !isWorking(pod))
    .flatMap((pod) => nodeNameIn(pod) ?? [])
    .map((nodeName) => hostnameOfNode(scope.peers, nodeName));
  const lacking = desired - done.length - excused.length - withoutRoom.length;
  const count = Math.max(lacking, toReplace.length);
  const updated = pods.filter((pod) => isWorking(pod) && !outdated.includes(pod)).length;
  if (updated >= desired) return { condition: awaiting(count, "still has old pods"), awaitedOn };

  const progress = `has ${updated} of ${desired} pods up to date and Ready`;
  const areOthersWorking = toReplace.every(isWorking) && lacking === toReplace.length;
  const isStuck = kind === "DaemonSet" && !excused.every(isWorking) && areOthersWorking;
  return {
    condition: awaiting(count, progress),
    warning: `${kind} ${name} ${progress}${explainRest(object, withoutRoom, count)}`,
    stuckAt: isStuck ? toReplace[0] : undefined,
    awaitedOn,
  };
}

/** Whether a workload had failed before the rollout, and had no working pod. */
export function hadFailed({ kind, object }: ReleaseWorkload, { workloads }: Baseline): boolean {
  const before = workloads[workloadIdOf({ kind, name: nameOf(object) })];
  return before?.working.length === 0 && before.lacking.some(({ state }) => state === "failed");
}

const nameOf = ({ metadata }: Controller) => `${metadata.namespace}/${metadata.name}`;

const works = (pod: Pod, now: number) =>
  isPodReady(pod) && !isTerminating(pod) && !mayBeCrashLooping(pod, now);

/** Finds the pods that are rolled out, those that have to be replaced, and those not waited for. */
function sortPods({ kind, object, pods, outdated }: ReleaseWorkload, scope: Scope) {
  const before = scope.baseline.workloads[workloadIdOf({ kind, name: nameOf(object) })];
  const failed = before?.lacking.filter(({ state }) => state === "failed") ?? [];
  // The ID of a DaemonSet's pod is the hostname of its node.
  const nodes = findAwaitedNodes(scope, before?.working.length ? failed.map(({ id }) => id) : []);
  const awaited = pods.filter((pod) => {
    const nodeName = nodeNameIn(pod);
    return !nodeName || nodes.includes(hostnameOfNode(scope.peers, nodeName));
  });

  const toReplace = awaited.filter((pod) => outdated.includes(pod) && replacesPods(object));
  const done = awaited.filter((pod) => works(pod, scope.now) && !toReplace.includes(pod));
  const getsSuccessor = (pod: Pod) =>
    kind === "Deployment" && (isTerminating(pod) || outdated.includes(pod));
  const excused = pods.filter((pod) => !awaited.includes(pod) && !getsSuccessor(pod));

  const workedBefore = before?.working.filter((node) => nodes.includes(node)).length ?? 0;
  const hasEnough = kind !== "DaemonSet" && done.length >= Math.max(1, workedBefore);
  return {
    awaited,
    done,
    toReplace,
    excused,
    withoutRoom: hasEnough ? awaited.filter(isUnschedulable) : [],
  };
}

/**
 * Lists the hostnames of the nodes whose pods have to work. If every node had a problem before the
 * rollout, the release may be the repair, so no node is left out.
 *
 * @param failedOn - The nodes on which the workload was failing.
 */
function findAwaitedNodes({ peers, baseline }: Scope, failedOn: readonly string[]): string[] {
  const broken = [
    ...baseline.faults.filter(isEssential).map(({ subject }) => subject.name),
    ...failedOn,
  ];
  const all = peers.map(({ hostname }) => hostname);
  const sound = all.filter((hostname) => !broken.includes(hostname));
  return sound.length > 0 ? sound : all;
}

/** Whether Kubernetes replaces all outdated pods of a workload by itself. */
const replacesPods = ({ spec: { paused, updateStrategy } }: Controller) =>
  !paused && updateStrategy?.type !== "OnDelete" && !updateStrategy?.rollingUpdate?.partition;

const isUnschedulable = ({ status }: Pod) =>
  status.conditions?.some(({ type, status }) => type === "PodScheduled" && status === "False");

/** Says why a workload passes although some of its pods are not rolled out. */
function explainRest(object: Controller, withoutRoom: readonly Pod[], awaited: number): string {
  if (awaited > 0) return ", which an override allows";
  if (withoutRoom.length > 0) return ". The others fit on no node";
  if (!replacesPods(object)) return ". Its update strategy leaves it to you to replace the others";
  return ". The others are on paused or undeclared nodes, or already had a problem";
}
