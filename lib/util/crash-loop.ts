/**
 * Decides whether a program keeps crashing. Containers, Talos's services and Talos's controllers
 * are all restarted with a growing delay, and all look healthy between two crashes.
 */

/** What is known about a program whose previous run ended with an error. */
export interface Crashes {
  /** How many runs there have been in a row. */
  readonly runs: number;
  /** How long the run lasted that crashed last. */
  readonly lastRunSeconds: number;
  /** How long it has been running since. Undefined while it waits for its restart. */
  readonly upSeconds?: number;
}

/**
 * The kubelet forgets a container's crashes once it has run for ten minutes.
 *
 * @see https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/#container-restarts
 */
export const crashMemorySeconds = 600;

/** Whether a program has run clearly longer than it last took to crash. */
export const hasRecovered = ({ lastRunSeconds, upSeconds }: Crashes) =>
  upSeconds !== undefined && upSeconds >= 2 * lastRunSeconds + 5;

/** Whether a program has had three runs in a row, and has not recovered. */
export const crashesRepeatedly = (crashes: Crashes) => crashes.runs >= 3 && !hasRecovered(crashes);

/** Whether a program has crashed within a minute of its start, and has not recovered. */
export const mayBeCrashLoop = (crashes: Crashes) =>
  crashes.lastRunSeconds < 60 && !hasRecovered(crashes);

/** Whether a program crashes repeatedly, and its last run was shorter than a minute. */
export const isCrashLoop = (crashes: Crashes) =>
  crashesRepeatedly(crashes) && mayBeCrashLoop(crashes);
