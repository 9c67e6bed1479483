/**
 * Reads facts from Pod objects.
 *
 * A crash counts for ten minutes (`hasCrashedRecently`). Three tests then apply to a container that
 * has not yet run clearly longer than before its crash:
 *
 * | Test                | Runs in a row | Length of the run that crashed |
 * |---------------------|---------------|--------------------------------|
 * | `mayBeCrashLooping` | any           | under a minute                 |
 * | `keepsCrashing`     | three or more | under ten minutes              |
 * | `isCrashLooping`    | three or more | under a minute                 |
 */

import type { ContainerStatus, Pod } from "../../clients/kubernetes/types.ts";
import {
  type Crashes,
  crashesRepeatedly,
  crashMemorySeconds,
  hasRecovered,
  isCrashLoop,
  mayBeCrashLoop,
} from "../../util/crash-loop.ts";
import { readyConditionOf } from "./ready-condition.ts";

/** Whether a pod's `Ready` condition is true. */
export const isPodReady = (pod: Pod) => readyConditionOf(pod)?.status === "True";

/**
 * Whether a pod is the mirror of a static pod. A kubelet can create one in any namespace, with any
 * labels, but not without this annotation.
 */
export const isMirrorPod = ({ metadata }: Pod) =>
  metadata.annotations?.["kubernetes.io/config.mirror"] !== undefined;

/** When a pod last gained or lost its readiness, in seconds since the Unix epoch. */
export function readinessChangedAt(pod: Pod): number | undefined {
  const time = readyConditionOf(pod)?.lastTransitionTime;
  return time ? secondsOf(time) : undefined;
}

/** When a pod last became Ready, in seconds since the Unix epoch. Undefined if it is not Ready. */
export const readySince = (pod: Pod) => (isPodReady(pod) ? readinessChangedAt(pod) : undefined);

/** How long a pod has to keep its readiness, and how long it usually takes to gain it at most. */
const steadySeconds = 120;

/**
 * Whether a pod has gained or lost its readiness in the last two minutes, although its containers
 * had started long before. That stays true of a pod that keeps losing its readiness without a
 * restart. For a pod that starts slowly, or has failed one probe, it soon ends.
 */
export const mayBeFlapping = (pod: Pod, now: number) => hasLateChange(pod, now - steadySeconds);

/** How long a pod that has lost its readiness once is expected to lose it again. */
const flapMemorySeconds = 1800;

/**
 * Whether a pod has not shown that it keeps its readiness. Either the pod has only just become
 * Ready, or its readiness has changed in the last half hour, long after its containers started.
 */
export const isUnsteady = (pod: Pod, now: number) =>
  now - (readinessChangedAt(pod) ?? -Infinity) < steadySeconds ||
  hasLateChange(pod, now - flapMemorySeconds);

/** Whether a pod's readiness has changed since this time, and long after its containers started. */
function hasLateChange(pod: Pod, since: number): boolean {
  const changedAt = readinessChangedAt(pod) ?? Number.NaN;
  const starts = (pod.status.containerStatuses ?? []).map(({ state }) =>
    secondsOf(state?.running?.startedAt),
  );
  const startedAt = starts.length > 0 ? Math.max(...starts) : Number.NaN;
  return changedAt - startedAt > steadySeconds && changedAt > since;
}

/** The owner reference of the controller that would replace a pod. Undefined if there is none. */
export const controllerOf = ({ metadata }: Pod) =>
  metadata.ownerReferences?.find(({ controller }) => controller);

/**
 * Returns the time at which a pod began starting, in seconds since the Unix epoch. Undefined unless
 * the pod is on a node, is not Ready, and shows no sign of a failure.
 */
export function startingSince(pod: Pod, now: number, bootedAt?: number): number | undefined {
  const ready = readyConditionOf(pod);
  const isStuck = ({ state }: ContainerStatus) =>
    !["ContainerCreating", "PodInitializing", undefined].includes(state?.waiting?.reason);
  if (!ready?.lastTransitionTime || ready.status === "True" || pod.metadata.deletionTimestamp)
    return undefined;
  const hasFailed = containersOf(pod).some(isStuck) || hasCrashedRecently(pod, now, bootedAt);
  return hasFailed ? undefined : secondsOf(ready.lastTransitionTime);
}

/** The statuses of a pod's init containers and containers. */
export const containersOf = ({ status }: Pod) => [
  ...(status.initContainerStatuses ?? []),
  ...(status.containerStatuses ?? []),
];

/** Whether a pod waits for an image that it cannot pull. */
export const cannotPullImage = (pod: Pod) =>
  containersOf(pod).some(({ state }) =>
    ["ErrImagePull", "ImagePullBackOff"].includes(state?.waiting?.reason ?? ""),
  );

/** Whether one of a pod's containers has crashed soon after its start, in the last ten minutes. */
export const hasCrashedRecently = (pod: Pod, now: number, bootedAt?: number) =>
  crashesIn(pod, now, bootedAt).length > 0;

/** How long a container has to run after a crash before the crash counts as a single incident. */
const recoverySeconds = 120;

/**
 * Whether each container that has crashed recently has since run for minutes, and clearly longer
 * than before its crash.
 */
export const hasOutlivedCrashes = (pod: Pod, now: number, bootedAt?: number) =>
  crashesIn(pod, now, bootedAt).every(
    (crashes) => hasRecovered(crashes) && (crashes.upSeconds ?? 0) >= recoverySeconds,
  );

/** Whether a pod is in a crash loop, even if it is Ready, as a running pod without probes is. */
export const isCrashLooping = (pod: Pod, now: number) => crashesIn(pod, now).some(isCrashLoop);

/** Like `isCrashLooping`, but one crash is enough, until the container has run clearly longer. */
export const mayBeCrashLooping = (pod: Pod, now: number) =>
  crashesIn(pod, now).some(mayBeCrashLoop);

/** Like `isCrashLooping`, but a container may run up to ten minutes between crashes (OOM kills). */
export const keepsCrashing = (pod: Pod, now: number, bootedAt?: number) =>
  crashesIn(pod, now, bootedAt).some(crashesRepeatedly);

/** Whether a container is in a crash loop, even if it happens to be running. */
export function isContainerCrashLooping(container: ContainerStatus, now: number): boolean {
  const crashes = recentCrashesOf(container, now);
  return crashes !== undefined && isCrashLoop(crashes);
}

/** A container's crashes, and when the last one happened, in seconds since the Unix epoch. */
type ContainerCrashes = Crashes & { readonly endedAt: number };

/**
 * Lists the recent crashes of a pod's containers. Init containers that have completed are ignored.
 *
 * An exit before the node's boot counts only as part of a crash loop. Programs such as kube-proxy
 * exit with an error when they are stopped, so a node that reboots twice within ten minutes would
 * otherwise look broken. A new sandbox is no sign of a reboot, because Talos's out-of-memory
 * handler kills the sandbox too.
 *
 * @param bootedAt - When the pod's node booted, in seconds since the Unix epoch. If that is not
 *   known, every exit counts.
 */
function crashesIn({ status }: Pod, now: number, bootedAt = -Infinity): Crashes[] {
  const { initContainerStatuses = [], containerStatuses = [] } = status;
  const unfinished = initContainerStatuses.filter(({ state }) => state?.terminated?.exitCode !== 0);
  return [...unfinished, ...containerStatuses]
    .flatMap((each) => recentCrashesOf(each, now) ?? [])
    .filter((crashes) => crashes.endedAt >= bootedAt || isCrashLoop(crashes));
}

/**
 * Returns a container's recent crashes, or undefined if it has none. An exit caused by a reboot is
 * not a crash: it follows a long run, or has the reason `Unknown`.
 */
function recentCrashesOf(container: ContainerStatus, now: number): ContainerCrashes | undefined {
  const { restartCount = 0, state, lastState } = container;
  // For a part of each back-off, the container's state is `terminated`, and has the newest exit.
  const { startedAt, finishedAt, reason } = state?.terminated ?? lastState?.terminated ?? {};
  const [start, end] = [secondsOf(startedAt), secondsOf(finishedAt)];
  const isRecent = end - start < crashMemorySeconds && now - end < crashMemorySeconds;
  if (reason === "Unknown" || !isRecent) return undefined;
  const upSeconds = state?.running && now - secondsOf(state.running.startedAt);
  return { runs: restartCount + 1, lastRunSeconds: end - start, upSeconds, endedAt: end };
}

const secondsOf = (time: string | undefined) => Date.parse(time ?? "") / 1000;
