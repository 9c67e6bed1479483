/**
 * Brings an edit of a node's name servers to the cluster's DNS, whose pods keep the upstream that
 * they have started with (machine-config/pod-dns.ts).
 *
 * `prepareDnsEdit` adds what it finds to the node's health snapshot. Any verification against that
 * snapshot then tests the upstream and replaces the node's DNS pods (verify.ts): after the edit,
 * after its rollback, and in the run that follows a killed one. A reboot needs none of this.
 */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { Pod } from "../../clients/kubernetes/types.ts";
import { isAllowed } from "../../config/overrides.ts";
import { podUpstreamIn } from "../../machine-config/pod-dns.ts";
import { RetryableError } from "../../util/errors.ts";
import { removePod } from "../gates/drain.ts";
import { findEvictionObstacles, idOf, obstaclesBlockDrain } from "../gates/evictions.ts";
import { canRunOn } from "../gates/placement.ts";
import { withoutAllowed } from "../health/faults.ts";
import { describePod, digestOf } from "../health/workloads.ts";
import { type Condition, condition, nodeSubject, UnmetError } from "../model/conditions.ts";
import { allowedIn, type Context } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { note } from "../model/events.ts";
import type { DnsSnapshot } from "../model/health-snapshot.ts";
import { controllerOf, isMirrorPod, isPodReady, startingSince } from "../model/pods.ts";
import { attempt, retryIfAny, waitFor, waitUpTo } from "../model/wait.ts";
import { listBudgets } from "../observe/budgets.ts";
import {
  anyApiServer,
  getNode,
  isNodeReady,
  listActivePods,
  listNodes,
  withApi,
} from "../observe/kubernetes.ts";
import { runChecks, upstreamCheck } from "../probes/checks.ts";
import { problemOfError } from "../probes/probe-pod.ts";
import { podSeconds } from "../probes/probes.ts";
import type { Outcome } from "../probes/result.ts";
import { StopError, TimeoutError } from "../stop/error.ts";
import { repair } from "../stop/remedy.ts";

/** How Talos, CoreDNS's chart and NodeLocal DNSCache label their pods. */
const dnsLabels = ["k8s-app", "app.kubernetes.io/name"];
const dnsApps = ["kube-dns", "coredns", "node-local-dns"];

/** Whether a pod serves the cluster's DNS with its node's name servers, and would be replaced. */
const isDnsPod = (pod: Pod): boolean =>
  dnsLabels.some((key) => dnsApps.includes(pod.metadata.labels?.[key] ?? "")) &&
  (pod.spec.dnsPolicy === "Default" ||
    (pod.spec.hostNetwork === true && pod.spec.dnsPolicy === "ClusterFirst")) &&
  controllerOf(pod) !== undefined &&
  !isMirrorPod(pod) &&
  !pod.metadata.deletionTimestamp;

/** Lists the cluster's DNS pods, and those of one node. */
async function listDnsPods(api: KubernetesClient, node: NodeRef) {
  const [pods, kubeNode] = await Promise.all([listActivePods(api), getNode(api, node)]);
  const alike = pods.filter(isDnsPod);
  // A tenant can give its pods any label, so other namespaces only count in the absence of this one.
  const ofSystem = alike.filter(({ metadata }) => metadata.namespace === "kube-system");
  const all = ofSystem.length > 0 ? ofSystem : alike;
  const name = kubeNode?.metadata.name ?? node.hostname;
  return { all, own: all.filter(({ spec }) => spec.nodeName === name) };
}

/** Identifies one start of a pod. After a reboot, the same pod has read its name servers again. */
const startIdOf = ({ metadata, status }: Pod): string =>
  digestOf([metadata.uid, status.containerStatuses?.map(({ state }) => state?.running?.startedAt)]);

/** The snapshot of a node that cannot be asked. All of its DNS pods are replaced afterwards. */
export const unknownDns: DnsSnapshot = { upstream: "", pods: [], resolves: false };

/**
 * Checks that a node's DNS pods can be replaced, and finds out whether their upstream works.
 *
 * @throws {StopError} If a PodDisruptionBudget holds one of them, or no node would take a new one.
 */
export async function prepareDnsEdit(
  context: Context,
  node: NodeRef,
  active: string,
): Promise<DnsSnapshot> {
  const { all, own } = await awaitReplaceable(context, node);
  const outcome = all.length > 0 ? await testUpstream(context, node, active) : undefined;
  return {
    upstream: digestOf(podUpstreamIn(active)),
    pods: own.filter(isPodReady).map(startIdOf),
    resolves: outcome?.kind === "passed",
  };
}

async function awaitReplaceable(context: Context, node: NodeRef) {
  const read = async (api: KubernetesClient) => {
    const pods = await listDnsPods(api, node);
    const budgets = pods.own.length > 0 ? await listBudgets(api) : [];
    const obstacles = findEvictionObstacles(pods.own, budgets).filter(
      ({ name }) => !isAllowed(allowedIn(context), name),
    );
    return { ...pods, obstacles };
  };
  let found = await withApi(context, read);
  if (found.obstacles.some(({ clears }) => clears !== "never"))
    await waitUpTo(context, context.cluster.drainTimeoutSeconds, "the cluster's DNS", async () => {
      found = await read(await anyApiServer(context));
      retryIfAny(found.obstacles.map(({ message }) => message));
    });
  if (found.obstacles.length > 0) {
    const stop = obstaclesBlockDrain(node, found.obstacles, context.overrides.allow);
    throw new StopError({ ...stop, code: "dns-pods-held" });
  }

  const movable = found.own.filter((pod) => controllerOf(pod)?.kind !== "DaemonSet");
  const nodes = movable.length > 0 ? await withApi(context, listNodes) : [];
  const open = nodes.filter((each) => isNodeReady(each) && !each.spec.unschedulable);
  const stranded = movable.filter((pod) => !open.some((each) => canRunOn(pod, each, [])));
  if (stranded.length === 0) return found;
  throw new StopError({
    code: "dns-pods-held",
    nodes: [node],
    facts: stranded.map((pod) => `no node would take a replacement of the pod ${idOf(pod)}`),
    remedies: [repair("Uncordon a node on which that pod can run.")],
  });
}

/** Looks up an outside name as a new DNS pod on the node would. Undefined if there is no name. */
async function testUpstream(
  context: Context,
  node: NodeRef,
  config: string,
): Promise<Outcome | undefined> {
  const check = upstreamCheck(context, config);
  if (!check) return undefined;
  const run = async () => {
    const api = await anyApiServer(context);
    const nodeName = (await getNode(api, node))?.metadata.name ?? node.hostname;
    const tester = { context, api, timeoutSeconds: podSeconds.usual };
    return (await runChecks(tester, nodeName, [check], "node's name servers")).get(check);
  };
  const outcome = await attempt(run());
  return outcome instanceof RetryableError ? problemOfError(outcome) : outcome;
}

/**
 * Returns a fault if a node's upstream has stopped working, and the user does not accept that. The
 * probes would not show it, because the cluster's DNS may run on nodes that lack the edit.
 */
export async function findUpstreamFaults(
  context: Context,
  node: NodeRef,
  config: string,
  before: DnsSnapshot,
): Promise<Condition[]> {
  const outcome = before.resolves ? await testUpstream(context, node, config) : undefined;
  if (!outcome || outcome.kind === "passed" || outcome.kind === "no-room") return [];
  const fault = condition(nodeSubject(node, "dns-upstream"), "UpstreamAnswers", {
    reason: "LookupFailed",
    message: outcome.message,
    error: outcome.error,
    ...(outcome.kind !== "failed" && { status: "Unknown" }),
  });
  return withoutAllowed([fault], allowedIn(context));
}

/**
 * Evicts the DNS pods of a node that has this config, one at a time, and waits for their successors.
 *
 * @param confirmLease - Runs before each eviction.
 * @returns A fault if a pod remains, or its successor is not Ready, after the drain timeout.
 */
export async function replaceDnsPods(
  context: Context,
  node: NodeRef,
  config: string,
  before: DnsSnapshot,
  confirmLease?: () => Promise<void>,
): Promise<Condition[]> {
  // Nothing shows which upstream a pod has, unless it has run since before the edit.
  const current = before.upstream === digestOf(podUpstreamIn(config)) ? before.pods : [];
  let outdated: Set<string | undefined> | undefined;
  let readyCount = 0;
  let isAnswered = false;

  /** Evicts the next pod, once that is safe. Returns false if none is left. */
  const advance = async (): Promise<boolean> => {
    const api = await anyApiServer(context);
    const { all, own } = await listDnsPods(api, node);
    outdated ??= new Set(own.filter((pod) => !current.includes(startIdOf(pod))).map(uidOf));
    const remaining = own.filter((pod) => outdated?.has(uidOf(pod)));
    // A pod that is not Ready answers no lookup, so it need not wait for another.
    const unready = remaining.find((pod) => !isPodReady(pod));
    const next = unready ?? remaining[0];
    const ready = all.filter(isPodReady).length;
    // A killed run may have evicted a pod just now.
    const isSettling = next && all.some((pod) => isStarting(context, pod));
    if (!unready && (ready < readyCount || isSettling)) throw awaitsSuccessor(all);
    if (!next) return false;
    readyCount = Math.max(readyCount, ready);
    await confirmLease?.();
    await evict(context, api, next);
    return outdated.delete(uidOf(next));
  };
  const tryOnce = () =>
    advance().catch((error) => {
      isAnswered = error instanceof UnmetError;
      throw error;
    });
  const what = `the DNS pods of ${node.hostname} to be replaced`;
  const options = { timeoutSeconds: context.cluster.drainTimeoutSeconds };
  try {
    let hasEvicted = true;
    while (hasEvicted) hasEvicted = await waitFor(context, what, tryOnce, options);
    return [];
  } catch (error) {
    if (!(error instanceof TimeoutError)) throw error;
    const fault = condition(nodeSubject(node, "dns-pods"), "DnsPodsReplaced", {
      reason: "TimedOut",
      message: `its CoreDNS pods need the new name servers, and could not be replaced: ${error.stop.facts?.join("; ")}`,
      ...(!isAnswered && { status: "Unknown" }),
    });
    return [fault];
  }
}

const uidOf = ({ metadata }: Pod) => metadata.uid;

/** How long a DNS pod that is not Ready counts as starting. */
const startSeconds = 120;

function isStarting({ clusterClock }: Context, pod: Pod): boolean {
  const now = clusterClock.now();
  return now - (startingSince(pod, now) ?? -Infinity) < startSeconds;
}

function awaitsSuccessor(pods: readonly Pod[]): UnmetError {
  const unready = pods.filter((pod) => !isPodReady(pod));
  const facts = unready.map((pod) => `the pod ${pod.metadata.namespace}/${describePod(pod)}`);
  return new UnmetError(facts.length > 0 ? facts : ["an evicted pod has no successor yet"]);
}

/** Evicts a pod, or deletes it if the user has overridden each budget that holds it. */
async function evict(context: Context, api: KubernetesClient, pod: Pod): Promise<void> {
  const obstacles = findEvictionObstacles([pod], await listBudgets(api));
  const binding = obstacles.filter(({ name }) => !isAllowed(allowedIn(context), name));
  retryIfAny(binding.map(({ message }) => message));
  for (const { name } of obstacles)
    note(context, `deleting ${idOf(pod)}, because of the override ${name}`);
  context.log(`replacing the pod ${idOf(pod)}, which keeps the name servers that it started with`);
  await removePod(api, pod, obstacles.length > 0 ? "delete" : "evict");
}
