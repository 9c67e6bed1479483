/**
 * Sends full-size packets from a new pod on one node, through a new Service, to a new pod on
 * another node, and back. Every connection is new, because an open connection outlives both a
 * firewall rule and a change of the MTU. pod-network.ts chooses the nodes.
 */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { hostPort } from "../../util/address.ts";
import type { Fault } from "../model/conditions.ts";
import type { Context } from "../model/context.ts";
import { mayProbe } from "../model/probe-subnet.ts";
import { orUnknown } from "../model/wait.ts";
import { internalAddressesOf } from "../observe/kubernetes.ts";
import { busyBox, findStartFault, judgeCommand, type NetworkOutcome } from "./probe-network.ts";
import { withTestPod } from "./probe-pod.ts";

const port = 8080;
const kubeletPort = 10250;

/** The exit codes by which the scripts below report a fault. */
export const exitCodes = { unreachable: 11, largeLost: 12, noApi: 13 };

/**
 * Headers that make a request larger than a jumbo frame. BusyBox's server rejects one of that size.
 */
const padding = ["A", "B", "C"].map((name) => `--header "${name}: $(printf %04000d 0)"`).join(" ");

/**
 * Calls the web server at the URL `$0`, whose pod has the name `$1`. The small request checks that
 * name, so that nothing else can answer in the pod's place. The large request gets 64 KiB back.
 * Each step has several attempts, because a new Service takes a moment to work.
 */
export const podScript = [
  'retry() { for seconds in 1 2 3 4; do "$@" && return; sleep 1; done; false; }',
  'get() { timeout $seconds wget -Y off -qO- "$@" 2>/dev/null; }',
  'small() { [ "$(get "$0/etc/hostname")" = "$1" ]; }',
  `large() { [ $(get ${padding} "$0/bin/sh" | head -c 65536 | wc -c) = 65536 ]; }`,
  'api() { nc -w $seconds "$KUBERNETES_SERVICE_HOST" "$KUBERNETES_SERVICE_PORT" -e true; }',
  `retry small "$1" || exit ${exitCodes.unreachable}`,
  `retry large || exit ${exitCodes.largeLost}`,
  `retry api || exit ${exitCodes.noApi}`,
].join("; ");

/**
 * Fails if large requests to the URL `$0` hang, while small requests before and after them do not.
 * What the server answers does not matter, and a firewall that drops all requests causes no
 * failure.
 */
export const hostScript = [
  'hangs() { timeout 3 wget -Y off -qO /dev/null "$@" "$0" 2>/dev/null; [ $? = 143 ]; }',
  `for attempt in 1 2; do hangs ${padding} && ! hangs || exit 0; done`,
  `exit ${exitCodes.largeLost}`,
].join("; ");

/** The two ends of a transfer. They are the same node in a cluster that has only one. */
interface Ends {
  readonly client: KubernetesNode;
  readonly server: KubernetesNode;
  /** Whether to test the nodes' own network too, which takes a further pod. */
  readonly includesHosts: boolean;
}

/**
 * Tests one pair of nodes. The messages call the client's node "it".
 *
 * The client calls the Service by its address, so that a fault of DNS does not look like one of the
 * network. It also connects to the Service `kubernetes`.
 *
 * @returns A fault with the status Unknown if a test pod has not run.
 * @throws {ClientError} If an object cannot be created or read.
 */
export function transfer(
  context: Context,
  api: KubernetesClient,
  ends: Ends,
  timeoutSeconds: number,
): Promise<NetworkOutcome> {
  const nodeName = ends.server.metadata.name;
  const container = busyBox("httpd", "-f", "-p", String(port), "-h", "/");
  const options = { nodeName, container, timeoutSeconds, lifetimeSeconds: 2 * timeoutSeconds };

  return withTestPod(context, api, options, async (server) => {
    const start = await server.watch((status, events, isOverdue) => {
      const { podIP, containerStatuses } = status;
      if (podIP && !mayProbe(context, podIP)) return "not-applicable";
      const isRunning = podIP && containerStatuses?.[0]?.state?.running;
      return isRunning ? { podIP } : findStartFault(status, events, isOverdue);
    });
    if (start === "not-applicable") return start;
    if (!("podIP" in start))
      return { ...start, message: `a test pod has not started on ${nodeName}` };

    const url = `http://${await server.expose(start.podIP, port)}`;
    const client = {
      nodeName: ends.client.metadata.name,
      container: busyBox("sh", "-c", podScript, url, server.name),
      timeoutSeconds,
    };
    const [ofPods, ofHosts] = await Promise.all([
      withTestPod(context, api, client, (pod) => pod.watch(judgeCommand(podFaults(nodeName)))),
      ends.includesHosts ? findHostFault(context, api, ends, timeoutSeconds) : undefined,
    ]);
    return ofPods === "passed" ? (ofHosts ?? ofPods) : ofPods;
  });
}

const largeLost = (between: string): Fault => ({
  reason: "LargePacketsLost",
  message: `large packets are lost between ${between}, although small ones pass. Check the MTU`,
});

const podFaults = (server: string): Record<number, Fault> => ({
  [exitCodes.unreachable]: {
    reason: "Unreachable",
    message: `a new pod on it cannot reach a new pod on ${server} through a Service`,
  },
  [exitCodes.largeLost]: largeLost(`its pods and the pods on ${server}`),
  [exitCodes.noApi]: {
    reason: "NoApiService",
    message: "a new pod on it cannot reach the Kubernetes API through the Service kubernetes",
  },
});

/**
 * Sends large requests from one node's own network to the other node's kubelet. After a wrong MTU,
 * only the nodes' own connections may hang. Flannel keeps the pods' MTU until it restarts, and with
 * Cilium 1.20 the pods' transfer has been seen to pass too.
 *
 * @returns Undefined unless large packets are certainly lost. A policy may refuse this pod.
 */
async function findHostFault(
  context: Context,
  api: KubernetesClient,
  { client, server }: Ends,
  timeoutSeconds: number,
): Promise<Fault | undefined> {
  const [address] = internalAddressesOf(server);
  if (client === server || !address || !mayProbe(context, address)) return undefined;
  const fault = largeLost(`it and ${server.metadata.name}`);
  const options = {
    nodeName: client.metadata.name,
    container: busyBox("sh", "-c", hostScript, `http://${hostPort(address, kubeletPort)}`),
    hostNetwork: true,
    timeoutSeconds,
  };
  const judge = judgeCommand({ [exitCodes.largeLost]: fault });
  const outcome = await orUnknown(withTestPod(context, api, options, (pod) => pod.watch(judge)));
  return typeof outcome === "object" && outcome.status !== "Unknown" ? fault : undefined;
}
