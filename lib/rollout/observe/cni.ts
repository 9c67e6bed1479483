/** Reads the state of the pod network, from the DaemonSets that install a CNI plugin. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode, Metadata, Pod } from "../../clients/kubernetes/types.ts";
import { ownerOf } from "../health/workloads.ts";
import { isNodeReady, listItems } from "./kubernetes.ts";
import { explainWorkloads } from "./pod-errors.ts";

interface DaemonSet {
  readonly metadata: Metadata;
  readonly spec: { readonly template: Pick<Pod, "spec"> };
  readonly status?: { readonly desiredNumberScheduled: number; readonly numberReady: number };
}

const mountsCniConfig = ({ spec }: Pick<Pod, "spec">) =>
  spec.volumes?.some(({ hostPath }) => hostPath?.path.startsWith("/etc/cni"));

/**
 * Lists the DaemonSets that mount the CNI's config directory. Outside kube-system, a DaemonSet only
 * counts if one of its pods exists and has that mount. An unprivileged user can create such a
 * DaemonSet, but Pod Security refuses its pods.
 */
async function listCniDaemonSets(api: KubernetesClient): Promise<DaemonSet[]> {
  const daemonSets = await listItems<DaemonSet>(api, "/apis/apps/v1/daemonsets");
  const candidates = daemonSets.filter(({ spec }) => mountsCniConfig(spec.template));
  const isAdmitted = async ({ metadata: { namespace, name } }: DaemonSet) => {
    if (namespace === "kube-system") return true;
    const pods = await listItems<Pod>(api, `/api/v1/namespaces/${namespace}/pods`);
    return pods.some(
      (pod) => ownerOf(pod) === `DaemonSet/${namespace}/${name}` && mountsCniConfig(pod),
    );
  };
  const admitted = await Promise.all(candidates.map(isAdmitted));
  return candidates.filter((_, index) => admitted[index]);
}

/** Whether a CNI plugin is installed. Until then no Node can be Ready. */
export const hasCni = async (api: KubernetesClient) => (await listCniDaemonSets(api)).length > 0;

/**
 * Whether a CNI plugin is installed, and ready wherever a kubelet runs. A node that is switched off
 * says nothing about the plugin.
 */
export async function isCniHealthy(
  api: KubernetesClient,
  nodes: readonly KubernetesNode[],
): Promise<boolean> {
  const reporting = nodes.filter(({ status }) =>
    status.conditions?.some((each) => each.type === "Ready" && each.status !== "Unknown"),
  );
  const isReady = ({ status }: DaemonSet) =>
    status !== undefined &&
    status.numberReady >= Math.min(status.desiredNumberScheduled, reporting.length);
  const daemonSets = await listCniDaemonSets(api);
  return daemonSets.length > 0 && daemonSets.every(isReady);
}

/**
 * Whether Nodes can be expected to be Ready. Without a CNI no Node can, so NotReady is no fault.
 */
export const canNodesBeReady = async (api: KubernetesClient, nodes: readonly KubernetesNode[]) =>
  nodes.some(isNodeReady) || hasCni(api);

/** Quotes the CNI's pods that are not ready, which keep their Nodes from being Ready. */
export async function explainCni(api: KubernetesClient): Promise<string[]> {
  const unready = (await listCniDaemonSets(api)).filter(
    ({ status }) => status && status.numberReady < status.desiredNumberScheduled,
  );
  return explainWorkloads(
    api,
    unready.map(({ metadata }) => ({ kind: "DaemonSet", metadata })),
  );
}
