/**
 * Finds pods that keep losing their readiness on upgraded nodes, without restarting. They are Ready
 * at most readings, so they would otherwise pass every comparison sooner or later.
 *
 * One flaky app looks the same, so the pods only count as failed if they form a pattern that points
 * at the upgrade. Like any regression, that halts the rollout only if it lasts for the node timeout.
 */
import { isAvailable, type Workload, type WorkloadPod } from "./workloads.ts";

/** How many workloads have to flap on upgraded nodes, if none can be compared with itself. */
const minWorkloads = 3;

/** Returns the workloads, with the flapping pods on these nodes counted as unavailable. */
export function withFlappingPods(
  workloads: readonly Workload[],
  upgraded: readonly string[],
): Workload[] {
  const isUpgraded = ({ hostname = "" }: WorkloadPod) => upgraded.includes(hostname);
  const flapsOnUpgraded = (pod: WorkloadPod) => pod.mayFlap && isUpgraded(pod);
  const flapsElsewhere = (pod: WorkloadPod) => pod.mayFlap && !isUpgraded(pod);
  const countWith = (test: (pod: WorkloadPod) => unknown) =>
    workloads.filter(({ pods }) => pods.some(test)).length;
  const isWidespread = countWith(flapsOnUpgraded) >= minWorkloads + 2 * countWith(flapsElsewhere);

  return workloads.map((workload) => {
    const flapping = workload.pods.filter(flapsOnUpgraded);
    const others = workload.pods.filter((pod) => !isUpgraded(pod) && isAvailable(pod));
    const differsByNode =
      flapping.length >= 2 && others.length >= 2 && !workload.pods.some(flapsElsewhere);
    if (flapping.length === 0 || !(isWidespread || differsByNode)) return workload;

    const pods = workload.pods.map(
      (pod): WorkloadPod =>
        flapping.includes(pod)
          ? { ...pod, state: "between crashes", startingSince: undefined }
          : pod,
    );
    const hostnames = new Set(flapping.map(({ hostname }) => hostname));
    return {
      ...workload,
      pods,
      unavailable: Math.max(0, workload.desired - pods.filter(isAvailable).length),
      cause: `it keeps losing its readiness on ${[...hostnames].join(", ")}`,
    };
  });
}
