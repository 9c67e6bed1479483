/**
 * Tests the pods' network, with test pods. Nothing else shows that a node's pods are cut off: the
 * kubelet's own probes stay on the node, so those pods and their Node remain Ready. transfer.ts has
 * the test between two pods.
 */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { Pod } from "../../clients/kubernetes/types.ts";
import { portOf } from "../../clients/net/proxy.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { readSetting } from "../../machine-config/read.ts";
import { firstHopTo } from "../../machine-config/registry-host.ts";
import { hostOf, hostPort, isLoopback } from "../../util/address.ts";
import { ApiError, RetryableError } from "../../util/errors.ts";
import { type Fault, requestFailed } from "../model/conditions.ts";
import type { Context } from "../model/context.ts";
import { mayProbe } from "../model/probe-subnet.ts";
import { attempt, orUnknown } from "../model/wait.ts";
import { readyApiServer } from "../observe/kubernetes.ts";
import {
  askAnyServer,
  judgeProbePod,
  type PodEvent,
  type ProbeTarget,
  pauseImage,
  quoteError,
  withTestPod,
} from "./probe-pod.ts";

/** A probe's result: a fault, that the probe has passed, or that it cannot run in this cluster. */
export type NetworkOutcome = Fault | "passed" | "not-applicable";

/** The port of the "discard" service. Nothing in the test pod listens on it. */
const closedPort = 9;
const connectSeconds = 5;

/**
 * Starts a pod, and lets API servers on other nodes connect to it, through their proxy for pods.
 * The pod needs no server, and so no other image than `pause`: a refused connection shows that
 * packets travel in both directions.
 *
 * @param target - The pod's node, and the API servers. One server that reaches the pod is enough.
 * @param message - What to report if the pod cannot be reached.
 * @throws {ClientError} If the pod cannot be created or read.
 * @see https://kubernetes.io/docs/tasks/access-application-cluster/access-cluster-services/#manually-constructing-apiserver-proxy-urls
 */
export function connectToTestPod(
  context: Context,
  api: KubernetesClient,
  { nodeName, sandboxImage, servers }: ProbeTarget,
  timeoutSeconds: number,
  message: string,
): Promise<NetworkOutcome> {
  const container = { image: pauseImage(sandboxImage) };
  return withTestPod(context, api, { nodeName, container, timeoutSeconds }, async (pod) => {
    // The address belongs to the sandbox, so it does not matter whether the container starts.
    const ip = await pod.watch(
      (status, events, isOverdue) => status.podIP ?? findStartFault(status, events, isOverdue),
    );
    if (typeof ip !== "string") return ip;
    if (!mayProbe(context, ip)) return "not-applicable";

    const connect = async (address: string): Promise<Fault | undefined> => {
      const server = await attempt(readyApiServer(context, address));
      if (server instanceof RetryableError) return untested(server.message);
      const start = context.clock.now();
      const path = `${pod.path}:${closedPort}/proxy/`;
      const answer = await attempt(server.get(path, connectSeconds * 1000));
      if (!(answer instanceof RetryableError)) return undefined;
      // The timer and the clock may differ by some milliseconds.
      const hasTimedOut = context.clock.now() - start > connectSeconds - 0.1;
      return judgeConnectError(answer, hasTimedOut, message);
    };
    return (await askAnyServer(servers, connect)) ?? "passed";
  });
}

const untested = (error: string): Fault => ({
  ...requestFailed("the pod network could not be tested"),
  error,
});

/**
 * Reads the outcome from the error of a request to a pod's closed port.
 *
 * @returns Undefined if the error shows that the API server has reached the pod.
 */
export function judgeConnectError(
  failure: Error,
  hasTimedOut: boolean,
  message: string,
): Fault | undefined {
  // The port tells the pod's refusal from that of a proxy which the API server uses.
  const toPod = new RegExp(`dial tcp \\S+:${closedPort}: .*`);
  const dialError = failure instanceof ApiError && toPod.exec(failure.message)?.[0];
  if (dialError)
    return dialError.includes("connection refused")
      ? undefined
      : { reason: "Unreachable", message, error: quoteError(dialError) };
  return hasTimedOut
    ? { reason: "Unreachable", message, error: `no answer in ${connectSeconds} s` }
    : untested(failure.message);
}

/**
 * The BusyBox of Kubernetes's own tests, which has 2 MB. It comes from the same registry as `pause`.
 * Where that registry's mirror does not have it, the probe fails before the change, and is skipped.
 */
const busyBoxImage = "registry.k8s.io/e2e-test-images/busybox:1.37.0-1";

/** A container that runs one of BusyBox's commands, and reports the output if that fails. */
export const busyBox = (...command: string[]) => ({
  image: busyBoxImage,
  command,
  terminationMessagePolicy: "FallbackToLogsOnError",
});

/**
 * Starts a pod that looks up the Kubernetes API's Service in the cluster's DNS.
 *
 * @param config - The node's machine config, which has the cluster's domain.
 * @throws {ClientError} If the pod cannot be created or read.
 */
export function resolveInTestPod(
  context: Context,
  api: KubernetesClient,
  { nodeName, config }: { readonly nodeName: string; readonly config: string },
  timeoutSeconds: number,
): Promise<NetworkOutcome> {
  const domain = readSetting(documentsIn(config), "dnsDomain") ?? "cluster.local";
  // BusyBox does not use the search domains for a name with dots.
  const container = busyBox("nslookup", "-type=a", `kubernetes.default.svc.${domain}`);
  return withTestPod(context, api, { nodeName, container, timeoutSeconds }, (pod) =>
    pod.watch(judgeLookup),
  );
}

/** Reads the outcome from the status of the pod that looks up a name. Undefined until it has one. */
export const judgeLookup = judgeCommand({
  1: {
    reason: "LookupFailed",
    message: "a new pod on it cannot resolve names through the cluster's DNS",
  },
});

/** Returns a judge of a pod whose command reports each of these faults by its exit code. */
export function judgeCommand(faults: Readonly<Record<number, Fault>>) {
  return (
    status: Pod["status"],
    events: readonly PodEvent[],
    isOverdue: boolean,
  ): NetworkOutcome | undefined => {
    const { terminated } = status.containerStatuses?.[0]?.state ?? {};
    if (status.phase === "Succeeded" || terminated?.exitCode === 0) return "passed";
    const fault = faults[terminated?.exitCode ?? 0];
    if (fault) return { ...fault, error: quoteError(terminated?.message?.trim() ?? "") };
    return findStartFault(status, events, isOverdue);
  };
}

/** Connects to the host `$0` at the port `$1`. In some builds, `-w` does not limit the lookup. */
const connectScript = `timeout ${2 * connectSeconds} nc -w ${connectSeconds} "$0" "$1" -e true || exit 1`;

/**
 * Starts a pod that resolves a host outside the cluster, and connects to it. The node pulls the test
 * pods' images from that host, so nobody new is contacted.
 *
 * If the pod fails, a second pod tries from the node's own network. If that pod fails too, the host
 * may be down, so the fault is Unknown.
 *
 * @param config - The node's machine config, which has its proxy and its mirrors.
 * @throws {ClientError} If the first pod cannot be created or read.
 */
export async function connectFromTestPod(
  context: Context,
  api: KubernetesClient,
  { nodeName, config }: { readonly nodeName: string; readonly config: string },
  timeoutSeconds: number,
): Promise<NetworkOutcome> {
  const url = firstHopTo("registry.k8s.io", config);
  if (!url || isLoopback(hostOf(url)) || !mayProbe(context, hostOf(url))) return "not-applicable";
  const [host, port] = [hostOf(url), String(portOf(url))];
  const container = busyBox("sh", "-c", connectScript, host, port);
  const message = `a new pod on it cannot reach ${hostPort(host, port)}`;
  const connect = (hostNetwork: boolean) =>
    withTestPod(context, api, { nodeName, container, hostNetwork, timeoutSeconds }, (pod) =>
      pod.watch(judgeCommand({ 1: { reason: "Unreachable", message } })),
    );

  const outcome = await connect(false);
  if (typeof outcome === "string" || outcome.status === "Unknown") return outcome;
  return (await orUnknown(connect(true))) === "passed"
    ? { ...outcome, message: `${message}, although the node can` }
    : {
        ...outcome,
        status: "Unknown",
        reason: "HostDown",
        message: `${message}, which may be down`,
      };
}

/**
 * Says why a test pod has given no result, or returns undefined if it still may. The fault is
 * Unknown, because it says nothing about the network.
 */
export function findStartFault(
  status: Pod["status"],
  events: readonly PodEvent[],
  isOverdue: boolean,
): Fault | undefined {
  const { start, pull } = judgeProbePod(status, events, isOverdue) ?? {};
  if (start) return { ...start, status: "Unknown" };
  if (pull) {
    const message = "it cannot pull the image for a test of the pod network";
    return { ...pull, status: "Unknown", message };
  }
  const message = "a test pod on it has given no result in time";
  return isOverdue ? { status: "Unknown", reason: "Overdue", message } : undefined;
}
