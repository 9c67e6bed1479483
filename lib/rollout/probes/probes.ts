/**
 * Probes: active tests of a node, such as starting a pod. Some edits break nothing that is running,
 * but only what comes next: the next pod, the next pull, the next `kubectl logs`, the next
 * connection between pods, the next boot, or the next client of the cluster's endpoint.
 *
 * A probe creates a pod, so probes run only during a change, and never during planning. A probe
 * that has never passed, as in an air-gapped cluster or under an admission policy, is skipped with a
 * warning. cluster.ts runs the probes on all nodes.
 */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import { RetryableError } from "../../util/errors.ts";
import { quoteFault } from "../health/facts.ts";
import type { Condition, ConditionType, ProbeType, Subject } from "../model/conditions.ts";
import { condition, failing, nodeSubject, requestFailed, unmet } from "../model/conditions.ts";
import type { Context } from "../model/context.ts";
import { isControlPlane, type NodeRef } from "../model/declared.ts";
import { warn } from "../model/events.ts";
import type { HealthSnapshot } from "../model/health-snapshot.ts";
import { attempt, sleep } from "../model/wait.ts";
import { canNodesBeReady } from "../observe/cni.ts";
import { findEndpointOutage, readEndpoint } from "../observe/endpoint.ts";
import { anyApiServer, getNode, isNodeReady, listNodes } from "../observe/kubernetes.ts";
import { testPodNetwork } from "./pod-network.ts";
import { connectFromTestPod, type NetworkOutcome, resolveInTestPod } from "./probe-network.ts";
import { faultOfError, type ProbedNode, type ProbeTarget, runProbePod } from "./probe-pod.ts";

/** How long a test pod may take: usually, and after an earlier test pod has been too slow. */
export const podSeconds = { usual: 45, slow: 120 };

/** How long restarting DNS pods or API servers are given before a probe is tried again. */
const restartSeconds = 15;

/** What one call of `runProbes` asks for. */
interface ProbeRequest extends ProbedNode {
  readonly types: readonly ConditionType[];
  /** How long a test pod may take. */
  readonly timeoutSeconds: number;
  readonly testWithPod: PodTester;
}

/** Calls `test` with what a test pod needs. Returns undefined, or throws, as `findPodTarget` does. */
type PodTester = <T>(
  test: (api: KubernetesClient, target: PodTarget["target"]) => Promise<T>,
) => Promise<T | undefined>;

interface Probe {
  /** The probe's name in its condition's subject, and so in its override. */
  readonly part: string;
  /** Tests the node. Probes that have the same function share one call of it. */
  readonly run: (context: Context, request: ProbeRequest) => Promise<readonly Condition[]>;
  /** The probe fails if a packet is lost. */
  readonly usesNetwork?: true;
  /** The probe fails while the cluster's DNS pods restart. */
  readonly needsDns?: true;
  readonly isOptional?: true;
}

/** Every probe, by the type of its condition. Results are reported in this order. */
const probes: Partial<Record<ConditionType, Probe>> = {
  PodStarts: { part: "pod-start", run: probePod },
  ImagePulls: { part: "image-pull", run: probePod },
  KubeletAnswers: { part: "kubelet-api", run: probePod },
  PodReachable: { part: "pod-network", run: probePodNetwork, usesNetwork: true },
  NamesResolve: { part: "cluster-dns", run: probeDns, usesNetwork: true, needsDns: true },
  EgressWorks: {
    part: "egress",
    run: probeEgress,
    usesNetwork: true,
    needsDns: true,
    isOptional: true,
  },
  TimeServerAnswers: { part: "time-server", run: probeTimeServer },
  EndpointAnswers: { part: "endpoint", run: probeEndpoint, usesNetwork: true },
} satisfies Record<ProbeType, Probe>;

/** The subject of a probe's condition. */
export const probeSubject = (node: Pick<NodeRef, "hostname">, type: ConditionType) =>
  nodeSubject(node, probes[type]?.part);

/** The type of each probe's condition. */
export const allProbes = Object.keys(probes) as readonly ConditionType[];

/** The probes that fail if a packet is lost. */
export const networkProbes = allProbes.filter((type) => probes[type]?.usesNetwork);

/**
 * Whether a probe fails by design in some clusters, such as air-gapped ones. If such a probe has not
 * passed before the rollout, it does not run again, and causes no warning.
 */
export const isOptional = (type: ConditionType) => probes[type]?.isOptional === true;

/** Whether a probe has no result, because its test pod was too slow. */
export const isOverdue = ({ reason }: Condition) => reason === "Overdue";

/** Whether a probe has no result, because a request has failed. */
export const isUnanswered = ({ reason }: Condition) => reason === "RequestFailed";

/**
 * Finds out which probes work on a node before a change. A probe without a clear result gets up to
 * three attempts, so that a lost request or a slow pod does not turn the probe off.
 *
 * @param options.known - The probes that have already passed. They do not run again.
 * @param options.isReady - Whether the node was just seen to be Ready, so that a failed request is
 *   likely to succeed after a pause.
 * @returns The last result of each probe that has run.
 */
export async function tryProbes(
  context: Context,
  probed: ProbedNode,
  { known = [], isReady }: { readonly known?: readonly ConditionType[]; readonly isReady: boolean },
): Promise<Condition[]> {
  const types = allProbes.filter(
    (type) => known.length === 0 || !(known.includes(type) || isOptional(type)),
  );
  let results = await runProbes(context, probed, types);
  let earlier: readonly Condition[] = [];

  for (const seconds of [podSeconds.usual, podSeconds.slow]) {
    const canPull = results.some(({ type, status }) => type === "ImagePulls" && status === "True");
    // A packet may have been lost, and the first pull of a test's image may be slow.
    const mayBeChance = ({ type, status, reason }: Condition) =>
      networkProbes.includes(type) &&
      (status === "False" || (reason === "PullFailed" && canPull)) &&
      !earlier.some((other) => other.type === type && other.reason === reason);
    const unclear = results.filter(
      (each) => isOverdue(each) || isUnanswered(each) || mayBeChance(each),
    );
    const mayLackDns = failing(unclear).some(({ type }) => probes[type]?.needsDns);
    if (mayLackDns || (isReady && unclear.some(isUnanswered))) await sleep(context, restartSeconds);
    const timeout = unclear.some(isOverdue) ? seconds : podSeconds.usual;
    const retried = await runProbes(context, probed, typesOf(unclear), timeout);
    earlier = results;
    results = [...results.filter((each) => !unclear.includes(each)), ...retried];
  }
  for (const { type, subject, message } of unmet(results))
    if (isOptional(type))
      context.log(`${subject.name}: skipped the check ${subject.part}: ${message}`);
  return results;
}

/** Lists the probes that these conditions are the results of. */
export const typesOf = (results: readonly Condition[]) => results.map(({ type }) => type);

/**
 * Selects the probes that a node has to pass after its change, and warns of the others. A probe that
 * was only slow has not failed, and so is required too.
 *
 * @param options - As for `tryProbes`.
 */
export async function findRequiredProbes(
  context: Context,
  probed: ProbedNode,
  options: Parameters<typeof tryProbes>[2],
): Promise<ConditionType[]> {
  const results = await tryProbes(context, probed, options);
  const skipped = unmet(results).filter((each) => !isOverdue(each) || isOptional(each.type));
  warnOfSkipped(context, probed, skipped);
  return [...(options.known ?? []), ...typesOf(results.filter((each) => !skipped.includes(each)))];
}

/** Warns that these failed probes decide nothing. Their errors differ by node, and are only logged. */
export function warnOfSkipped(
  context: Context,
  { node, config }: ProbedNode,
  faults: readonly Condition[],
): void {
  const expected = faults.filter(({ type }) => !isOptional(type));
  for (const [message, alike] of Map.groupBy(expected, (fault) => fault.message)) {
    const names = alike.map(({ subject }) => subject.part).sort();
    const checks = `${names.length > 1 ? "checks" : "check"} ${names.join(", ")}`;
    const lead = `skipped the ${checks}, which did not pass before the change`;
    const logged = `${lead}: ${quoteFault(alike[0] as Condition, [config])}`;
    warn(context, { about: node.hostname, text: `${lead}: ${message}` }, logged);
  }
}

/**
 * The probes that a node has to pass after its change: those that passed before. A new node has
 * already pulled its images and set its clock, so it only has to start a pod and pass the endpoint
 * probe. Its kubelet is not probed, because a new cluster gets its certificate approver later. Its
 * network is tested at the end of the run, when the cluster has DNS (`probeNewNodes`).
 */
export const probesAfter = (before: HealthSnapshot | undefined): readonly ConditionType[] =>
  before?.isNew ? ["PodStarts", "EndpointAnswers"] : (before?.probes ?? []);

/** Runs these probes in parallel. A probe that does not apply to the node returns no condition. */
export async function runProbes(
  context: Context,
  probed: ProbedNode,
  types: readonly ConditionType[],
  timeoutSeconds = podSeconds.usual,
): Promise<Condition[]> {
  const testWithPod = podTesterFor(context, probed.node);
  const request = { ...probed, types, timeoutSeconds, testWithPod };
  const selected = allProbes.filter((type) => types.includes(type));
  const runs = new Set(selected.flatMap((type) => probes[type]?.run ?? []));
  const conditions = await Promise.all([...runs].map((run) => run(context, request)));
  return conditions.flat().filter(({ type }) => types.includes(type));
}

/** What a test pod on a node needs, and the API server through which to create the pod. */
interface PodTarget {
  readonly api: KubernetesClient;
  readonly target: Omit<ProbeTarget, "servers">;
}

/**
 * Reads what a test pod on this node needs. Returns undefined in a cluster without a CNI, where no
 * pod gets a network.
 *
 * @throws {RetryableError} If the node's Node is not Ready, or a request fails.
 */
async function findPodTarget(context: Context, node: NodeRef): Promise<PodTarget | undefined> {
  const api = await anyApiServer(context);
  const kubeNode = await getNode(api, node);
  if (kubeNode && isNodeReady(kubeNode)) {
    const sandboxImage = await context.talos.sandboxImage(node.address);
    return { api, target: { nodeName: kubeNode.metadata.name, sandboxImage } };
  }
  if (!(await canNodesBeReady(api, await listNodes(api)))) return undefined;
  throw new RetryableError("its Node is not Ready");
}

/** Returns a `PodTester` for a node. Its tests share one call of `findPodTarget`. */
function podTesterFor(context: Context, node: NodeRef): PodTester {
  let lookup: Promise<PodTarget | undefined> | undefined;
  return async (test) => {
    lookup ??= findPodTarget(context, node);
    const found = await lookup;
    return found && test(found.api, found.target);
  };
}

const addressesOf = (nodes: readonly NodeRef[]) => nodes.map(({ address }) => address);

async function probePod(
  context: Context,
  { node, types, timeoutSeconds, testWithPod }: ProbeRequest,
) {
  // A control plane node's change may affect its own API server, so no other server may answer.
  const asked = isControlPlane(node) ? [node] : context.cluster.controlPlane;
  const servers = types.includes("KubeletAnswers") ? addressesOf(asked) : [];
  const answer = await attempt(
    testWithPod((api, target) => runProbePod(context, api, { ...target, servers }, timeoutSeconds)),
  );
  if (!answer) return [];
  const faultOf = (part: "start" | "pull" | "log") =>
    answer instanceof RetryableError ? faultOfError(answer) : answer[part];
  return [
    condition(probeSubject(node, "PodStarts"), "PodStarts", faultOf("start")),
    condition(probeSubject(node, "ImagePulls"), "ImagePulls", faultOf("pull")),
    condition(probeSubject(node, "KubeletAnswers"), "KubeletAnswers", faultOf("log")),
  ];
}

/** Tests that a new pod on this node exchanges data with pods on other nodes. */
function probePodNetwork(context: Context, request: ProbeRequest) {
  const { node, timeoutSeconds, testWithPod } = request;
  const outcome = testWithPod((api, target) =>
    testPodNetwork(context, api, request, target, timeoutSeconds),
  );
  return asConditions(probeSubject(node, "PodReachable"), "PodReachable", outcome);
}

/** Tests that a new pod on this node resolves a name through the cluster's DNS. */
function probeDns(context: Context, { node, config, timeoutSeconds, testWithPod }: ProbeRequest) {
  const outcome = testWithPod((api, { nodeName }) =>
    resolveInTestPod(context, api, { nodeName, config }, timeoutSeconds),
  );
  return asConditions(probeSubject(node, "NamesResolve"), "NamesResolve", outcome);
}

/** Tests that a new pod on this node reaches a host outside the cluster. */
function probeEgress(
  context: Context,
  { node, config, timeoutSeconds, testWithPod }: ProbeRequest,
) {
  const outcome = testWithPod((api, { nodeName }) =>
    connectFromTestPod(context, api, { nodeName, config }, timeoutSeconds),
  );
  return asConditions(probeSubject(node, "EgressWorks"), "EgressWorks", outcome);
}

async function asConditions(
  subject: Subject,
  type: ConditionType,
  test: Promise<NetworkOutcome | undefined>,
): Promise<Condition[]> {
  const outcome = await attempt(test);
  if (!outcome || outcome === "not-applicable") return [];
  const fault = outcome instanceof RetryableError ? faultOfError(outcome) : outcome;
  return [condition(subject, type, fault !== "passed" && fault)];
}

/**
 * Tests the cluster's endpoint. That says nothing about this node while the endpoint's address is on
 * another node whose API server is down, and which may be waiting for this node's repair.
 */
async function probeEndpoint(context: Context, { node, config }: ProbedNode) {
  if (!isControlPlane(node)) return [];
  const conditions = await readEndpoint(context, config, probeSubject(node, "EndpointAnswers"));
  if (failing(conditions).length === 0) return conditions;
  const { holder = node } = (await findEndpointOutage(context, config)) ?? {};
  if (holder.hostname === node.hostname) return conditions;
  const text =
    `skipped the check endpoint, because the endpoint's address is on ${holder.hostname}, whose ` +
    "API server is not ready";
  warn(context, { about: node.hostname, text });
  return [];
}

/** Tests the time server. At boot, Talos starts neither etcd nor the kubelet without the time. */
async function probeTimeServer({ talos }: Context, { node }: ProbedNode): Promise<Condition[]> {
  const error = await attempt(talos.timeServerError(node.address));
  const message = "it reaches no time server, which it would wait for at its next boot";
  const fault =
    error instanceof RetryableError
      ? requestFailed(`its time server could not be tested: ${error.message}`)
      : error !== undefined && { reason: "NoTime", message, error };
  return [condition(probeSubject(node, "TimeServerAnswers"), "TimeServerAnswers", fault)];
}
