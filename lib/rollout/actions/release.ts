/**
 * Verifies the changes of Helm releases. Pulumi's Kubernetes provider makes the changes, so the
 * sequence is spread over a hook and two kinds of step:
 *
 * 1. Right before Helm runs, `recordRelease` (gates/baseline.ts) adds the release to the baseline.
 * 2. `verifyRelease` waits for the release's workloads. The objects in `after/` and the releases
 *    that depend on this release follow.
 * 3. After the last release, `finishRun` runs the probes, and compares the cluster with the baseline.
 *
 * A failure rolls nothing back. The release stays in the baseline, so every later run repeats the
 * last two stages until they pass.
 */

import type { Pod } from "../../clients/kubernetes/types.ts";
import { compareWithProbes, finishRollout } from "../gates/baseline.ts";
import { removePod } from "../gates/drain.ts";
import { allowFaults, withoutAllowed } from "../health/faults.ts";
import {
  hadFailed,
  judgeWorkload,
  type ReleaseWorkload,
  type WorkloadProgress,
} from "../health/release.ts";
import { emptyBaseline, hasChangedRelease } from "../model/baseline.ts";
import { conditionId, messagesOf, retryUnlessMet, unmet } from "../model/conditions.ts";
import { allowedIn, type Context } from "../model/context.ts";
import type { NodeRef, ReleaseSpec } from "../model/declared.ts";
import { warn } from "../model/events.ts";
import { hostnameOfNode } from "../model/node-names.ts";
import { isPodReady, mayBeCrashLooping, startingSince } from "../model/pods.ts";
import { trendTracker } from "../model/stall.ts";
import { orUnknown, retryIfAny, sleep, waitFor } from "../model/wait.ts";
import { readBaseline } from "../observe/baseline.ts";
import { explainNodes } from "../observe/causes.ts";
import { anyApiServer, hasRegistered, listNodes, withApi } from "../observe/kubernetes.ts";
import { explainWorkloads } from "../observe/pod-errors.ts";
import { listReleaseWorkloads } from "../observe/release.ts";
import { probeNewNodes } from "../probes/cluster.ts";
import { undoReleaseEdit } from "../stop/catalog.ts";
import { StopError } from "../stop/error.ts";
import { edit, repair } from "../stop/remedy.ts";

/** How long a workload may go without progress by default. This is Helm's default timeout. */
const defaultTimeoutSeconds = 300;

/** How long Kubernetes is given to replace a DaemonSet's next pod by itself. */
const stuckSeconds = 10;

/**
 * Waits until a release's workloads are rolled out. Of the CNI, only the workloads on the host's
 * network are awaited now. Others, such as Hubble's relay, may need the DNS of a later release.
 *
 * @param peers - The declared nodes that are not paused.
 * @throws {StopError} Quotes the pods that are not Ready.
 */
export async function verifyRelease(
  context: Context,
  release: ReleaseSpec,
  peers: readonly NodeRef[],
): Promise<void> {
  context.report({ type: "phase", phase: "verifying" });
  // Until a node has joined, a DaemonSet has no pods, and so looks complete.
  const assertJoined = async () => {
    const kubeNodes = await withApi(context, listNodes);
    retryIfAny(kubeNodes.some(hasRegistered) ? [] : ["no node has joined yet"]);
  };
  await waitFor(context, "the first node", assertJoined, {
    code: "nodes-not-ready",
    explain: () => explainNodes(context, peers),
  });
  await awaitWorkloads(
    context,
    release,
    peers,
    ({ object }) => !release.isCni || object.spec.template.spec?.hostNetwork === true,
  );
}

/**
 * Verifies the result of a run, and ends the rollout. Like a node, a changed release has to pass a
 * second time, after `phoebe:minReadySeconds`. The probes wait that long too, because a pod may be
 * Ready before its new configuration takes effect.
 *
 * @param releases - The declared releases.
 * @param newNodes - The hostnames of the nodes that were just installed.
 * @throws {StopError} If a release is not ready, or something that worked before does not.
 */
export async function finishRun(
  context: Context,
  releases: readonly ReleaseSpec[],
  peers: readonly NodeRef[],
  newNodes: readonly string[],
): Promise<void> {
  const baseline = await withApi(context, readBaseline);
  const { releases: changed = [], probes = {} } = baseline ?? {};
  if (hasChangedRelease(baseline)) {
    context.report({ type: "phase", phase: "verifying" });
    await sleep(context, context.cluster.minReadySeconds);
    await compareWithProbes(context, peers);
  }
  for (const release of releases.filter(({ name }) => changed.includes(name))) {
    const warnings = await awaitWorkloads(context, release, peers, () => true);
    for (const text of warnings) warn(context, { text });
  }
  for (const about of changed.filter((name) => !releases.some((each) => each.name === name)))
    warn(context, { about, text: "its pods were not verified, because it is no longer declared" });
  const lacksBaseline = ({ hostname }: NodeRef) =>
    newNodes.includes(hostname) || (changed.length > 0 && !probes[hostname]);
  await probeNewNodes(context, peers.filter(lacksBaseline), peers);
  if (baseline) await finishRollout(context, peers, changed);
}

/**
 * Waits until the selected workloads of a release are rolled out, for as long as each makes progress.
 *
 * @returns A sentence for each workload with pods that were not waited for.
 */
async function awaitWorkloads(
  context: Context,
  release: ReleaseSpec,
  peers: readonly NodeRef[],
  isSelected: (workload: ReleaseWorkload) => boolean,
): Promise<string[]> {
  const { clock, cluster } = context;
  const baseline = (await withApi(context, readBaseline)) ?? emptyBaseline(clock.now());
  const isNewCluster = baseline.joined.length === 0;
  // In a new cluster, the nodes are still starting too.
  const waitSeconds =
    release.timeoutSeconds ?? (isNewCluster ? cluster.nodeTimeoutSeconds : defaultTimeoutSeconds);
  const trendsOf = trendTracker();
  const evictIfStuck = stuckPodEvictor(context);
  let pending: (ReleaseWorkload & WorkloadProgress)[] = [];

  const explain = async () => {
    const refs = pending.map(({ kind, object }) => ({ kind, ...object }));
    return (
      (await orUnknown(anyApiServer(context).then((api) => explainWorkloads(api, refs)))) ?? []
    );
  };
  const check = async () => {
    const workloads = await withApi(context, (api) => listReleaseWorkloads(api, release.name));
    const now = clock.now();
    const judged = workloads
      .filter(isSelected)
      .map((each) => ({ ...each, ...judgeWorkload(each, { peers, baseline, now }) }));
    const faults = withoutAllowed(
      unmet(judged.map(({ condition }) => condition)),
      allowedIn(context),
    );
    pending = judged.filter(({ condition }) => faults.includes(condition));

    const awaited = faults.map((fault) => ({
      id: conditionId(fault),
      waitSeconds,
      remaining: fault.count,
    }));
    if ([...trendsOf(awaited, now).values()].includes("stalled")) {
      const isStarting = (pod: Pod) =>
        (isPodReady(pod) && !mayBeCrashLooping(pod, now)) || startingSince(pod, now) !== undefined;
      const mayBeSlow = pending.every(({ pods }) => pods.length > 0 && pods.every(isStarting));
      const silent = await findSilentNodes(
        context,
        peers,
        pending.flatMap(({ awaitedOn = [] }) => awaitedOn),
      );
      const wasFailing = pending.every((each) => hadFailed(each, baseline));
      throw new StopError({
        code: "release-not-ready",
        about: release.name,
        facts: [
          ...silent.map((hostname) => `the kubelet of ${hostname} has stopped reporting`),
          ...(await explain()),
          ...messagesOf(faults),
        ],
        remedies: [
          ...(mayBeSlow ? [{ action: "wait", limit: "timeout in its release.yaml" } as const] : []),
          ...(wasFailing ? [repairOldFailure] : []),
          isNewCluster ? correctNewRelease : undoReleaseEdit(release.name),
          ...(silent.length > 0 ? [{ action: "pause", hostnames: silent } as const] : []),
          ...allowFaults(faults, context.overrides.allow),
        ],
      });
    }
    await evictIfStuck(judged.flatMap(({ stuckAt }) => stuckAt ?? []));
    retryUnlessMet(faults);
    return judged.flatMap(({ warning }) => warning ?? []);
  };
  return waitFor(context, `${release.name} to be rolled out`, check, {
    code: "release-not-ready",
    timeoutSeconds: Infinity,
    maxPauseSeconds: 5,
    endsAt: trendsOf.stallsAt,
    explain,
  });
}

/** Selects those of these hostnames whose kubelet does not report, and so replaces no pod. */
async function findSilentNodes(
  context: Context,
  peers: readonly NodeRef[],
  hostnames: readonly string[],
) {
  const kubeNodes = (await orUnknown(anyApiServer(context).then(listNodes))) ?? [];
  return kubeNodes
    .filter(({ status }) =>
      status.conditions?.some((each) => each.type === "Ready" && each.status === "Unknown"),
    )
    .map(({ metadata }) => hostnameOfNode(peers, metadata.name))
    .filter((hostname) => hostnames.includes(hostname));
}

const repairOldFailure = repair(
  "Repair these workloads. They were failing before the change, so undoing it is not enough.",
);

const correctNewRelease = edit(
  "Correct the release's values or the machine config, and run pulumi up.",
);

/**
 * Returns a function that takes the pods at which updates seem to be stuck, and evicts each pod that
 * has been passed for `stuckSeconds`. An eviction that fails is repeated at the next call.
 */
function stuckPodEvictor(context: Context) {
  const trendsOf = trendTracker();
  return async (pods: readonly Pod[]) => {
    const awaited = pods.map(({ metadata }) => ({ id: metadata.name, waitSeconds: stuckSeconds }));
    const trends = trendsOf(awaited, context.clock.now());
    for (const pod of pods.filter(({ metadata }) => trends.get(metadata.name) === "stalled")) {
      context.log(
        `evicting the outdated pod ${pod.metadata.name}, because a pod on a paused or broken node holds up the update`,
      );
      await orUnknown(anyApiServer(context).then((api) => removePod(api, pod, "evict")));
    }
  };
}
