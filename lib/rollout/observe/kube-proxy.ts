/**
 * Reads kube-proxy's version. A machine config does not show it: Talos creates the DaemonSet once,
 * and only `talosctl upgrade-k8s` updates it.
 */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { Pod } from "../../clients/kubernetes/types.ts";
import { deploysKubeProxy } from "../../machine-config/addons.ts";
import { versionOfImage } from "../../machine-config/kubernetes-images.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { RetryableError } from "../../util/errors.ts";
import type { ReadContext } from "../model/context.ts";
import { attempt } from "../model/wait.ts";
import { mayHaveJoined, type Observed } from "./observe.ts";

/**
 * Returns kube-proxy's image, or undefined if Talos does not deploy it. A leftover DaemonSet is
 * then ignored, because no upgrade would update it.
 *
 * @param config - The active machine config of a control plane node.
 */
export async function readKubeProxyImage(api: KubernetesClient, config: string) {
  if (!deploysKubeProxy(documentsIn(config))) return undefined;
  const daemonSet = await api.find<{ spec: { template: Pick<Pod, "spec"> } }>(
    "/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy",
  );
  return daemonSet?.spec.template.spec.containers.find(({ name }) => name === "kube-proxy")?.image;
}

/** Adds `kubeProxy` to an observation of the whole cluster. */
export async function addKubeProxy(context: ReadContext, observed: Observed): Promise<Observed> {
  const { api, nodes } = observed;
  const member = context.cluster.controlPlane
    .map(({ hostname }) => nodes.get(hostname))
    .find(mayHaveJoined);
  if (api.state !== "ready" || member?.state !== "configured") return observed;

  const image = await attempt(readKubeProxyImage(context.kubernetes(api.address), member.active));
  if (image instanceof RetryableError)
    return { ...observed, kubeProxy: { state: "unknown", reason: image.message } };
  const version = versionOfImage(image);
  return version ? { ...observed, kubeProxy: { state: "deployed", version } } : observed;
}
