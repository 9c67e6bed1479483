/** Reads the state of the pod network, from the DaemonSets that install a CNI plugin. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode, Pod } from "../../clients/kubernetes/types.ts";
import { isCniConfigPath } from "../../config/apps/cni.ts";
import { isLoopback } from "../../util/address.ts";
import { agentStartSeconds } from "../health/cni-agents.ts";
import {
  type Controller,
  namespacedNameOf,
  ownerOf,
  releaseOf,
  type Workload,
  type WorkloadPod,
  workloadsIn,
} from "../health/workloads.ts";
import type { Declared } from "../model/declared.ts";
import { hostnameOfNode } from "../model/node-names.ts";
import { isUnverified } from "../model/node-state.ts";
import { readyConditionOf } from "../model/ready-condition.ts";
import { isNodeReady, listItems, listPodsIn } from "./kubernetes.ts";
import { explainWorkloads } from "./pod-errors.ts";

type DaemonSet = Controller & { readonly spec: { readonly template: Pick<Pod, "spec"> } };

const mountsCniConfig = ({ spec }: Pick<Pod, "spec">) =>
  spec.volumes?.some(({ hostPath }) => isCniConfigPath(hostPath?.path));

/**
 * Lists the DaemonSets that mount the CNI's config directory. Outside kube-system, a DaemonSet only
 * counts if one of its pods exists and has that mount. An unprivileged user can create such a
 * DaemonSet, but Pod Security refuses its pods.
 */
export async function listCniDaemonSets(api: KubernetesClient): Promise<DaemonSet[]> {
  const daemonSets = await listItems<DaemonSet>(api, "/apis/apps/v1/daemonsets");
  const candidates = daemonSets.filter(({ spec }) => mountsCniConfig(spec.template));
  const isAdmitted = async ({ metadata: { namespace, name } }: DaemonSet) => {
    if (namespace === "kube-system") return true;
    const pods = await listPodsIn(api, namespace);
    return pods.some(
      (pod) => ownerOf(pod) === `DaemonSet/${namespace}/${name}` && mountsCniConfig(pod),
    );
  };
  const admitted = await Promise.all(candidates.map(isAdmitted));
  return candidates.filter((_, index) => admitted[index]);
}

/** Whether a CNI plugin is installed. Until then no Node can be Ready. */
export const hasCni = async (api: KubernetesClient) => (await listCniDaemonSets(api)).length > 0;

export interface ObservedCni {
  /** Whether a CNI is installed, and works on every node that is switched on. */
  readonly isHealthy: boolean;
  /** The images of its DaemonSets' containers. */
  readonly images: readonly string[];
  /** The images of its pods, which differ from those while an update is unfinished. */
  readonly podImages: readonly { readonly nodeName?: string; readonly image: string }[];
  /** The local ports at which its DaemonSets and their pods reach the Kubernetes API. */
  readonly localApiClients: Declared["localApiClients"];
}

/** Lists the local ports at which a pod reaches the API. */
function localApiPortsOf({ spec }: Pick<Pod, "spec">): number[] {
  return spec.containers.flatMap(({ env = [] }) => {
    const [host, port] = ["HOST", "PORT"].map((key) =>
      env.findLast(({ name }) => name === `KUBERNETES_SERVICE_${key}`),
    );
    return host?.value && isLoopback(host.value) && port?.value ? Number(port.value) : [];
  });
}

/**
 * Reads the CNI, which is healthy unless something shows that it is broken. A node that is switched
 * off or is in the middle of a change says nothing about the CNI, and neither does a new pod.
 */
export async function readCni(
  api: KubernetesClient,
  nodes: readonly KubernetesNode[],
  now: number,
): Promise<ObservedCni> {
  const isReporting = (node: KubernetesNode) =>
    (readyConditionOf(node)?.status ?? "Unknown") !== "Unknown";
  const judged = nodes.filter((node) => isReporting(node) && !isUnverified(node));
  const daemonSets = await listCniDaemonSets(api);
  const namespaces = [...new Set(daemonSets.map(({ metadata }) => metadata.namespace))];
  const pods = (
    await Promise.all(namespaces.map((namespace) => listPodsIn(api, namespace)))
  ).flat();
  const controllers = daemonSets.map((object) => ({ kind: "DaemonSet" as const, object }));
  // Pods on any other node count as available. No declared nodes are needed to match the names.
  const compared = judged.map(({ metadata }) => hostnameOfNode([], metadata.name));
  const workloads = workloadsIn(
    { controllers, pods, apiServices: [], nodes: [] },
    { compared, changed: [], now },
  ).filter(({ kind }) => kind === "DaemonSet");
  const isNew = ({ startingSince }: WorkloadPod) =>
    startingSince !== undefined && now - startingSince < agentStartSeconds;
  const works = (workload: Workload) => workload.unavailable <= workload.pods.filter(isNew).length;
  const containers = daemonSets.flatMap(({ spec }) => spec.template.spec.containers);
  const owners = daemonSets.map(
    ({ metadata }) => `DaemonSet/${metadata.namespace}/${metadata.name}`,
  );
  const podImages = pods
    .filter((pod) => owners.some((owner) => owner === ownerOf(pod)))
    .flatMap(({ spec: { nodeName, containers } }) =>
      containers.map(({ image }) => ({ nodeName, image })),
    );
  const localApiClients = daemonSets
    // Talos points its Flannel at whatever the machine config provides.
    .filter((each) => namespacedNameOf(each) !== "kube-system/kube-flannel")
    .flatMap((each) => {
      const own = pods.filter((pod) => ownerOf(pod) === `DaemonSet/${namespacedNameOf(each)}`);
      const release = releaseOf(each) ?? namespacedNameOf(each);
      const ports = [each.spec.template, ...own].flatMap(localApiPortsOf);
      return [...new Set(ports)].map((port) => ({ release, port }));
    });
  return {
    localApiClients,
    podImages,
    isHealthy: workloads.length > 0 && workloads.every(works),
    images: containers.map(({ image }) => image),
  };
}

/** Whether Nodes can be expected to be Ready. Without a CNI, NotReady is no fault. */
export const canNodesBeReady = async (api: KubernetesClient, nodes: readonly KubernetesNode[]) =>
  nodes.some(isNodeReady) || hasCni(api);

/** Quotes the CNI's pods that are not ready, which keep their Nodes from being Ready. */
export async function explainCni(api: KubernetesClient): Promise<string[]> {
  const daemonSets = await listCniDaemonSets(api);
  return explainWorkloads(
    api,
    daemonSets.map(({ metadata }) => ({ kind: "DaemonSet", metadata })),
  );
}
