/** Reads facts from Pod objects. */

import type { ContainerStatus, Pod } from "../../clients/kubernetes/types.ts";
import {
  type Crashes,
  crashesRepeatedly,
  crashMemorySeconds,
  isCrashLoop,
} from "../../util/crash-loop.ts";

/** Whether a pod's `Ready` condition is true. */
export const isPodReady = (pod: Pod) =>
  pod.status.conditions?.some(({ type, status }) => type === "Ready" && status === "True") === true;

/** The object that would replace a pod, if there is one. */
export const controllerOf = ({ metadata }: Pod) =>
  metadata.ownerReferences?.find(({ controller }) => controller);

/**
 * Since when a pod has been starting, in seconds since the Unix epoch. Undefined unless it is on a
 * node, is not Ready, and shows no sign of a failure.
 */
export function startingSince(pod: Pod, now: number): number | undefined {
  const ready = pod.status.conditions?.find(({ type }) => type === "Ready");
  const isStuck = ({ state }: ContainerStatus) =>
    !["ContainerCreating", "PodInitializing", undefined].includes(state?.waiting?.reason);
  if (!ready?.lastTransitionTime || ready.status === "True" || pod.metadata.deletionTimestamp)
    return undefined;
  const hasFailed = containersOf(pod).some(isStuck) || hasCrashedRecently(pod, now);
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
export const hasCrashedRecently = (pod: Pod, now: number) => crashesIn(pod, now).length > 0;

/** Whether a pod is in a crash loop. A pod without probes is Ready whenever it runs. */
export const isCrashLooping = (pod: Pod, now: number) => crashesIn(pod, now).some(isCrashLoop);

/** Like `isCrashLooping`, but each run may last up to ten minutes, as before an OOM kill. */
export const keepsCrashing = (pod: Pod, now: number) => crashesIn(pod, now).some(crashesRepeatedly);

/** Whether a container is in a crash loop, even if it happens to be running. */
export function isContainerCrashLooping(container: ContainerStatus, now: number): boolean {
  const crashes = recentCrashesOf(container, now);
  return crashes !== undefined && isCrashLoop(crashes);
}

/** The recent crashes of a pod's containers. An init container that has completed is past them. */
function crashesIn({ status }: Pod, now: number): Crashes[] {
  const { initContainerStatuses = [], containerStatuses = [] } = status;
  const unfinished = initContainerStatuses.filter(({ state }) => state?.terminated?.exitCode !== 0);
  return [...unfinished, ...containerStatuses].flatMap((each) => recentCrashesOf(each, now) ?? []);
}

/** A reboot also ends a container, but after a long run, and with the reason `Unknown`. */
function recentCrashesOf(container: ContainerStatus, now: number): Crashes | undefined {
  const { restartCount = 0, state, lastState } = container;
  // For a part of each back-off, the container's state is `terminated`, and has the newest exit.
  const { startedAt, finishedAt, reason } = state?.terminated ?? lastState?.terminated ?? {};
  const [start, end] = [secondsOf(startedAt), secondsOf(finishedAt)];
  const isRecent = end - start < crashMemorySeconds && now - end < crashMemorySeconds;
  if (reason === "Unknown" || !isRecent) return undefined;
  const upSeconds = state?.running && now - secondsOf(state.running.startedAt);
  return { runs: restartCount + 1, lastRunSeconds: end - start, upSeconds };
}

const secondsOf = (time: string | undefined) => Date.parse(time ?? "") / 1000;
