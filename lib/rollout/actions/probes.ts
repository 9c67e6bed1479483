/**
 * Probes: active tests of a node, such as starting a pod. Some edits break nothing that is running,
 * but only what comes next: the next pod, the next pull, the next `kubectl logs`, the next boot, or
 * the next client of the cluster's endpoint.
 *
 * A probe creates a pod, so probes run only during a change, and never during planning. A probe
 * that did not pass before the change, as in an air-gapped cluster or under an admission policy, is
 * not run after the change.
 */

import { RetryableError } from "../../util/errors.ts";
import { quoteFault } from "../health/facts.ts";
import type { Condition, ConditionType } from "../model/conditions.ts";
import { condition, failing, nodeSubject, requestFailed } from "../model/conditions.ts";
import type { Context } from "../model/context.ts";
import { isControlPlane, type NodeRef } from "../model/declared.ts";
import type { HealthSnapshot } from "../model/health-snapshot.ts";
import { attempt } from "../model/wait.ts";
import { canNodesBeReady } from "../observe/cni.ts";
import { findEndpointOutage, readEndpoint } from "../observe/endpoint.ts";
import { anyApiServer, getNode, isNodeReady, listNodes } from "../observe/kubernetes.ts";
import { outcomeOfError, runProbePod } from "./probe-pod.ts";

/**
 * How long the test pod may take. The first attempt before a change is short, because a registry
 * that never answers would delay every change.
 */
const podSeconds = { first: 15, usual: 45 };

/** The probes that use the test pod. */
const podProbes: readonly ConditionType[] = ["PodStarts", "ImagePulls", "KubeletAnswers"];

/** Runs all probes before a change. Returns the probes that pass, and logs the others. */
export async function findPassingProbes(
  context: Context,
  node: NodeRef,
  config: string,
): Promise<ConditionType[]> {
  const types = [...podProbes, "TimeServerAnswers", "EndpointAnswers"] as const;
  const first = await runProbes(context, node, config, types, podSeconds.first);
  // Otherwise one lost request, or one slow pod, would turn a probe off for this change.
  const inconclusive = first.filter(
    ({ type, status, reason }) =>
      ["RequestFailed", "Overdue"].includes(reason) ||
      (type === "EndpointAnswers" && status === "False"),
  );
  const retried = inconclusive.map(({ type }) => type);
  const conditions = [
    ...first.filter((each) => !inconclusive.includes(each)),
    ...(await runProbes(context, node, config, retried)),
  ];

  const faults = conditions.filter(({ status }) => status !== "True");
  for (const text of new Set(faults.map((fault) => quoteFault(fault, [config]))))
    context.log(
      `${node.hostname} fails a check before its change, so that check is skipped: ${text}`,
    );
  return conditions.filter((each) => !faults.includes(each)).map(({ type }) => type);
}

/**
 * The probes that a node has to pass after its change: those that passed before. A new node has
 * already pulled its images and set its clock, so it only has to start a pod and pass the endpoint
 * probe. Its kubelet is not probed, because a new cluster gets its certificate approver later.
 */
export const probesAfter = (before: HealthSnapshot | undefined): readonly ConditionType[] =>
  before?.isNew ? ["PodStarts", "EndpointAnswers"] : (before?.probes ?? []);

/** Runs these probes in parallel. A probe that does not apply to the node returns no condition. */
export async function runProbes(
  context: Context,
  node: NodeRef,
  config: string,
  types: readonly ConditionType[],
  podTimeoutSeconds = podSeconds.usual,
): Promise<Condition[]> {
  const conditions = await Promise.all([
    podProbes.some((type) => types.includes(type))
      ? probePod(context, node, types, podTimeoutSeconds)
      : [],
    types.includes("TimeServerAnswers") ? probeTimeServer(context, node) : [],
    types.includes("EndpointAnswers") && isControlPlane(node)
      ? probeEndpoint(context, node, config)
      : [],
  ]);
  return conditions.flat().filter(({ type }) => types.includes(type));
}

async function probePod(
  context: Context,
  node: NodeRef,
  types: readonly ConditionType[],
  timeoutSeconds: number,
) {
  // A control plane node's change may affect its own API server, so no other server may answer.
  const servers = isControlPlane(node) ? [node] : context.cluster.controlPlane;
  const logServers = types.includes("KubeletAnswers") ? servers.map(({ address }) => address) : [];
  const run = async () => {
    const api = await anyApiServer(context);
    const kubeNode = await getNode(api, node);
    if (kubeNode && isNodeReady(kubeNode)) {
      const sandboxImage = await context.talos.sandboxImage(node.address);
      const target = { nodeName: kubeNode.metadata.name, sandboxImage, logServers };
      return runProbePod(context, api, target, timeoutSeconds);
    }
    // Without a CNI, no pod gets a network.
    if (!(await canNodesBeReady(api, await listNodes(api)))) return undefined;
    throw new RetryableError("its Node is not Ready");
  };
  const answer = await attempt(run());
  if (!answer) return [];
  const { start, pull, log } = answer instanceof RetryableError ? outcomeOfError(answer) : answer;
  return [
    condition(nodeSubject(node, "pod-start"), "PodStarts", start),
    condition(nodeSubject(node, "image-pull"), "ImagePulls", pull),
    condition(nodeSubject(node, "kubelet-api"), "KubeletAnswers", log),
  ];
}

/**
 * Tests the cluster's endpoint. That says nothing about this node while the endpoint's address is on
 * another node whose API server is down, and which may be waiting for this node's repair.
 */
async function probeEndpoint(context: Context, node: NodeRef, config: string) {
  const conditions = await readEndpoint(context, config, nodeSubject(node, "endpoint"));
  if (failing(conditions).length === 0) return conditions;
  const { holder = node } = (await findEndpointOutage(context, config)) ?? {};
  if (holder.hostname === node.hostname) return conditions;
  context.log(
    `the endpoint is not tested for ${node.hostname}, because its address is on ` +
      `${holder.hostname}, whose API server is not ready`,
  );
  return [];
}

/** Tests the time server. At boot, Talos starts neither etcd nor the kubelet without the time. */
async function probeTimeServer({ talos }: Context, node: NodeRef): Promise<Condition> {
  const error = await attempt(talos.timeServerError(node.address));
  const message = "it reaches no time server, which it would wait for at its next boot";
  const fault =
    error instanceof RetryableError
      ? requestFailed(`its time server could not be tested: ${error.message}`)
      : error !== undefined && { reason: "NoTime", message, error };
  return condition(nodeSubject(node, "time-server"), "TimeServerAnswers", fault);
}
