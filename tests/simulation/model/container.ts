/**
 * The statuses of simulated containers. As with a real kubelet, a container that has crashed is first
 * `terminated`, with the exit before that as its last state, and only then `waiting`.
 */
import type { Json } from "./machine-config.ts";
import { timestamp } from "./storage.ts";

const exitOf = (start: number, end: number) => ({
  terminated: {
    reason: "Error",
    exitCode: 1,
    startedAt: timestamp(start),
    finishedAt: timestamp(end),
  },
});
const backingOff = { waiting: { reason: "CrashLoopBackOff" } };
const runningSince = (start: number) => ({ running: { startedAt: timestamp(start) } });

/** A container that has never crashed, or has crashed at `crashedAt` after a run of 20 seconds. */
export function containerStatus(
  { runs, startedAt, crashedAt }: { runs: boolean; startedAt: number; crashedAt?: number },
  now: number,
): Json {
  if (crashedAt === undefined) return { state: runningSince(startedAt) };
  const exit = exitOf(crashedAt - 20, crashedAt);
  if (!runs && now % 20 < 10)
    return { state: exit, restartCount: 1, lastState: exitOf(crashedAt - 60, crashedAt - 40) };
  return { state: runs ? runningSince(crashedAt) : backingOff, restartCount: 1, lastState: exit };
}

const backOffSeconds = (restartCount: number) =>
  restartCount === 0 ? 0 : Math.min(300, 10 * 2 ** (restartCount - 1));

/** How a container crashes. */
export interface CrashPattern {
  readonly afterSeconds: number;
  /** How many times. By default it never stops. */
  readonly times?: number;
  /** Whether a run that ends in a crash is never Ready, as when an app waits for its database. */
  readonly givesUp?: boolean;
}

/**
 * A container that first started at `start`, and that the kubelet restarts with a growing delay.
 *
 * @returns Its status, and the start of a run that can become Ready, or else `Infinity`.
 * @see https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/#container-restarts
 */
export function crashingContainer(
  { afterSeconds, times = Infinity, givesUp }: CrashPattern,
  start: number,
  now: number,
): { status: Json; workingSince: number } {
  let lastState: Json;
  for (let restartCount = 0; ; restartCount++) {
    const end = restartCount < times ? start + afterSeconds : Infinity;
    if (now < end) {
      const status = { restartCount, state: runningSince(start), lastState };
      return { status, workingSince: givesUp && end !== Infinity ? Infinity : start };
    }

    const exit = exitOf(start, end);
    const delay = backOffSeconds(restartCount);
    if (now < end + delay) {
      const status =
        now < end + delay / 2 ? { state: exit, lastState } : { state: backingOff, lastState: exit };
      return { status: { restartCount, ...status }, workingSince: Infinity };
    }
    [start, lastState] = [end + delay, exit];
  }
}
