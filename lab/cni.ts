/**
 * Simulates the CNI of a stack that leaves it to Flux, Argo CD or a manifest URL. The lab's
 * `start` does not, so that its machines behave like hardware.
 */
import { readApps } from "../lib/config/apps/read.ts";
import type { Cluster } from "../lib/config/schema.ts";
import { bootstrapManifests } from "../lib/machine-config/bootstrap-manifests.ts";
import { retryIfAny, waitFor } from "../lib/rollout/model/wait.ts";
import { hasCni } from "../lib/rollout/observe/cni.ts";
import { isNodeReady, listNodes } from "../lib/rollout/observe/kubernetes.ts";
import { connectToLab, type LabConnection, type LabStack } from "./connect.ts";

/** A simulated node becomes Ready once a pod that mounts this folder runs on it. */
const cniFolder = "/etc/cni/net.d";

const labels = { "k8s-app": "simulated-cni" };
const daemonSet = {
  apiVersion: "apps/v1",
  kind: "DaemonSet",
  metadata: { name: "simulated-cni" },
  spec: {
    selector: { matchLabels: labels },
    template: {
      metadata: { labels },
      spec: {
        hostNetwork: true,
        tolerations: [{ operator: "Exists" }],
        containers: [{ name: "cni", image: "simulated-cni" }],
        volumes: [{ name: "cni", hostPath: { path: cniFolder } }],
      },
    },
  },
};

/**
 * Runs `bringUp`, and meanwhile installs a simulated CNI unless the stack or a restored snapshot
 * provides one. It cannot be done afterwards, because releases wait for their pods.
 *
 * @returns Whether it installed one.
 */
export async function withCni(
  lab: LabStack & { readonly cluster: Cluster },
  signal: AbortSignal,
  bringUp: () => Promise<unknown>,
): Promise<boolean> {
  if (readApps(lab.project, lab.cluster.apps).releases.some(({ cni }) => cni)) {
    await bringUp();
    return false;
  }

  const finished = new AbortController();
  const connection = await connectToLab(lab, AbortSignal.any([signal, finished.signal]));
  const installation = installIfMissing(connection);
  // Avoid an unhandled rejection. If `bringUp` fails too, its error is the one to report.
  installation.catch(() => {});
  try {
    await bringUp();
    const installed = await installation;
    if (installed) await waitForReadyNodes(connection);
    return installed;
  } finally {
    finished.abort();
  }
}

/** Installs the simulated CNI, unless Talos deploys a CNI or the cluster already has one. */
async function installIfMissing({ stack, context, node, api }: LabConnection): Promise<boolean> {
  const config = stack.configs.get(node.hostname) ?? "";
  if (config.includes(cniFolder) || bootstrapManifests(config).includes("Flannel")) return false;

  const install = async () => {
    if (await hasCni(api)) return false;
    const path = "/apis/apps/v1/namespaces/kube-system/daemonsets";
    await api.request(path, { method: "POST", body: daemonSet });
    return true;
  };
  // The timeout is long, because Pulumi may download its plugins before it starts the cluster.
  return waitFor(context, "the API server", install, {
    timeoutSeconds: 1800,
    code: "api-unavailable",
  });
}

function waitForReadyNodes({ context, api }: LabConnection): Promise<void> {
  return waitFor(context, "all nodes to be Ready", async () => {
    const notReady = (await listNodes(api)).filter((node) => !isNodeReady(node));
    retryIfAny(notReady.map(({ metadata }) => `${metadata.name} is NotReady`));
  });
}
