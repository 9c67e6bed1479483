/**
 * Finds pods that already run on other nodes. If no other node has room for a test server, a
 * connection to such a pod still shows that traffic passes between the nodes.
 */

import { isIP } from "node:net";
import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { mayProbe } from "../model/probe-subnet.ts";
import { internalAddressesOf, listItems } from "../observe/kubernetes.ts";
import type { Tester } from "./probe-pod.ts";

/** A discovery.k8s.io/v1 EndpointSlice. */
interface EndpointSlice {
  readonly metadata: { readonly namespace?: string };
  readonly ports?: readonly { readonly port?: number; readonly protocol?: string }[] | null;
  readonly endpoints?: readonly Endpoint[] | null;
}

interface Endpoint {
  readonly addresses: readonly string[];
  readonly nodeName?: string;
  readonly conditions?: { readonly ready?: boolean };
  readonly targetRef?: { readonly kind?: string };
}

/** A TCP port on which a Ready pod serves a Service. */
export interface RunningPod {
  readonly nodeName: string;
  readonly address: string;
  readonly port: number;
}

/** A NetworkPolicy may protect some pods, so several are tried. */
const maxPods = 4;

/**
 * Selects a few pods on these nodes, one for each namespace, and that of kube-system first. A pod
 * on its node's own network is left out, because it is reached without the pod network.
 *
 * @throws {ClientError} If the request fails.
 */
export async function findRunningPods(
  { context, api }: Tester,
  nodes: readonly KubernetesNode[],
): Promise<RunningPod[]> {
  const slices = await listItems<EndpointSlice>(api, "/apis/discovery.k8s.io/v1/endpointslices");
  const nodeNames = new Set(nodes.map(({ metadata }) => metadata.name));
  const nodeAddresses = new Set(nodes.flatMap(internalAddressesOf));
  const podsOf = ({ ports, endpoints }: EndpointSlice): RunningPod[] => {
    const port = ports?.find(({ protocol = "TCP" }) => protocol === "TCP")?.port;
    return (endpoints ?? []).flatMap(({ addresses, nodeName = "", conditions, targetRef }) => {
      const [address = ""] = addresses;
      const isReadyPod = targetRef?.kind === "Pod" && conditions?.ready && isIP(address);
      const isCandidate = isReadyPod && nodeNames.has(nodeName) && !nodeAddresses.has(address);
      return port && isCandidate ? { nodeName, address, port } : [];
    });
  };
  const byNamespace = Map.groupBy(slices, ({ metadata }) => metadata.namespace);
  return [...new Set(["kube-system", ...byNamespace.keys()])]
    .flatMap((namespace) => byNamespace.get(namespace)?.flatMap(podsOf).slice(0, 1) ?? [])
    .filter(({ address }) => mayProbe(context, address))
    .slice(0, maxPods);
}
