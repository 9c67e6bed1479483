/**
 * Waits for the workloads of a changed Helm release, and evicts the outdated pods at which an
 * update is stuck. health/release.ts judges each workload.
 */

import type { Pod } from "../../clients/kubernetes/types.ts";
import { isObjectName } from "../../util/object-names.ts";
import { removePod } from "../gates/drain.ts";
import { allowFaults, withoutAllowed } from "../health/faults.ts";
import {
  findSilentNodes,
  hadFailed,
  judgeWorkload,
  type ReleaseWorkload,
  type WorkloadProgress,
} from "../health/release.ts";
import { type Baseline, emptyBaseline, hasChangedRelease, releasesIn } from "../model/baseline.ts";
import { messagesOf, retryUnlessMet } from "../model/conditions.ts";
import { allowedIn, type Context } from "../model/context.ts";
import type { NodeRef, ReleaseSpec } from "../model/declared.ts";
import { hostnameOfNode } from "../model/node-names.ts";
import { isPodReady, mayBeCrashLooping, startingSince } from "../model/pods.ts";
import { trendTracker } from "../model/stall.ts";
import { waitFor } from "../model/wait.ts";
import { tryApi, withApi } from "../observe/kubernetes.ts";
import { explainWorkloads } from "../observe/pod-errors.ts";
import { readBaseline } from "../observe/read-baseline.ts";
import { readRelease } from "../observe/release.ts";
import { StopError } from "../stop/error.ts";
import { type Remedy, repair, undoReleases } from "../stop/remedy.ts";

/** How long a release may go without progress by default. This is Helm's default timeout. */
const defaultTimeoutSeconds = 300;

/** How long Kubernetes is given to replace a DaemonSet's next pod by itself. */
const stuckSeconds = 10;

type JudgedWorkload = ReleaseWorkload & WorkloadProgress;

/** Which pods are waited for. */
interface WaitScope {
  /** The declared nodes that are not paused. */
  readonly peers: readonly NodeRef[];
  /** The hostnames of the nodes that are repaired later. Their pods may miss the deadline. */
  readonly damaged?: readonly string[];
  readonly onlyHostNetwork?: boolean;
}

/**
 * Waits until the workloads of a release are rolled out. The whole release has one deadline, which
 * moves only when fewer pods remain than ever before, so that flapping pods cannot extend the wait.
 *
 * @returns A sentence for each workload with pods that were not waited for.
 * @throws {StopError} Quotes the pods that are not Ready.
 */
export async function awaitWorkloads(
  context: Context,
  release: ReleaseSpec,
  { peers, damaged = [], onlyHostNetwork }: WaitScope,
): Promise<string[]> {
  const { clock, cluster } = context;
  const baseline = (await withApi(context, readBaseline)) ?? emptyBaseline(clock.now());
  // In a new cluster, the nodes are still starting too.
  const timeoutSeconds =
    release.timeoutSeconds ??
    (baseline.joined.length === 0 ? cluster.nodeTimeoutSeconds : defaultTimeoutSeconds);
  const evictIfStuck = stuckPodEvictor(context);
  const isAllowed = ({ condition }: JudgedWorkload) =>
    withoutAllowed([condition], allowedIn(context)).length === 0;
  const awaitsRepair = ({ awaitedOn }: JudgedWorkload) =>
    awaitedOn.length > 0 && awaitedOn.every((hostname) => damaged.includes(hostname));
  let fewestRemaining = Infinity;
  let deadline = Infinity;
  let pending: JudgedWorkload[] = [];

  const check = async () => {
    const { workloads, kubeNodes, now } = await readRelease(context, release.name);
    const judged = workloads
      .filter(({ object }) => !onlyHostNetwork || object.spec.template.spec?.hostNetwork)
      .map((each) => ({ ...each, ...judgeWorkload(each, { peers, baseline, kubeNodes, now }) }));
    const remaining = judged.reduce((sum, each) => sum + each.remaining, 0);
    if (remaining < fewestRemaining) deadline = clock.now() + timeoutSeconds;
    fewestRemaining = Math.min(fewestRemaining, remaining);

    // A pod is down throughout any rolling update, so an override does not end the wait for one.
    pending = judged.filter((each) => each.remaining > 0 && (each.isUpdating || !isAllowed(each)));
    if (clock.now() < deadline) {
      await evictIfStuck(judged.flatMap(({ stuckAt }) => stuckAt ?? []));
      retryUnlessMet(pending.map(({ condition }) => condition));
    }
    const failed = pending.filter((each) => !isAllowed(each) && !awaitsRepair(each));
    if (failed.length === 0) return judged.flatMap(({ warning }) => warning ?? []);
    const silentNodes = findSilentNodes(kubeNodes).map((name) => hostnameOfNode(peers, name));
    throw await notReadyError(context, release, failed, baseline, silentNodes, now);
  };
  return waitFor(context, `${release.name} to be rolled out`, check, {
    code: "release-not-ready",
    timeoutSeconds: Infinity, // `check` enforces the deadline.
    maxPauseSeconds: 5,
    endsAt: () => deadline,
    explain: () => explain(context, pending),
  });
}

async function explain(context: Context, workloads: readonly ReleaseWorkload[]) {
  const refs = workloads.map(({ kind, object }) => ({ kind, ...object }));
  return (await tryApi(context, (api) => explainWorkloads(api, refs))) ?? [];
}

/**
 * Builds the error for workloads that have missed the deadline.
 *
 * @param silentNodes - The hostnames of the nodes whose kubelet does not report.
 * @param now - The cluster's time when the workloads were read.
 */
async function notReadyError(
  context: Context,
  { name }: ReleaseSpec,
  failed: readonly JudgedWorkload[],
  baseline: Baseline,
  silentNodes: readonly string[],
  now: number,
): Promise<StopError> {
  const faults = failed.map(({ condition }) => condition);
  const hostnames = [...new Set(failed.flatMap(({ awaitedOn }) => awaitedOn))];
  const silent = hostnames.filter((hostname) => silentNodes.includes(hostname));
  // Waiting is only advised for pods that have been starting for less than two node timeouts.
  const isStarting = (pod: Pod) => {
    const since = startingSince(pod, now);
    return since !== undefined && now - since < 2 * context.cluster.nodeTimeoutSeconds;
  };
  const isStartingOrHealthy = (pod: Pod) =>
    isStarting(pod) || (isPodReady(pod) && !mayBeCrashLooping(pod, now));
  const mayBeSlow =
    silent.length === 0 &&
    failed.every(({ pods }) => pods.some(isStarting) && pods.every(isStartingOrHealthy));
  const wasFailing = failed.every((each) => hadFailed(each, baseline));
  const limit = isObjectName(name) ? "phoebe:nodeTimeout" : "timeout in its release.yaml";
  // A changed object, such as a ConfigMap, may be the cause too.
  const suspects = [...new Set([name, ...releasesIn(baseline).filter(isObjectName)])];
  const remedies: (Remedy | false)[] = [
    mayBeSlow && { action: "wait", limit },
    silent.length > 0 && ({ action: "bring-back", hostnames: silent } as const),
    wasFailing && repairOldFailure,
    !wasFailing && hasChangedRelease(baseline) && undoReleases(suspects, context.overrides.allow),
    { action: "fix" },
    ...allowFaults(faults, context.overrides.allow),
  ];
  return new StopError({
    code: "release-not-ready",
    about: name,
    nodes: hostnames.map((hostname) => ({ hostname })),
    facts: [
      ...silent.map((hostname) => `the kubelet of ${hostname} has stopped reporting`),
      ...(await explain(context, failed)),
      ...messagesOf(faults),
    ],
    remedies: remedies.filter((remedy) => remedy !== false),
  });
}

const repairOldFailure = repair(
  "Repair these workloads. They were failing before the change, so undoing it is not enough.",
);

/**
 * Returns a function that takes the pods that seem to hold up an update, and evicts each pod that
 * has done so for `stuckSeconds`. An eviction that fails is repeated at the next call.
 */
function stuckPodEvictor(context: Context) {
  const trendsOf = trendTracker();
  return async (pods: readonly Pod[]) => {
    const awaited = pods.map(({ metadata }) => ({ id: metadata.name, waitSeconds: stuckSeconds }));
    const trends = trendsOf(awaited, context.clock.now());
    for (const pod of pods.filter(({ metadata }) => trends.get(metadata.name) === "stalled")) {
      context.log(
        `evicting the outdated pod ${pod.metadata.name}, because a pod that is down holds up the update`,
      );
      await tryApi(context, (api) => removePod(api, pod, "evict"));
    }
  };
}
