/**
 * Prepares a reboot with the Talos role `os:operator`. That role cannot read a machine config, so the
 * declared one stands in for it. No config is sent, and the gates and the verification are the usual.
 */

import { X509Certificate } from "node:crypto";
import type { Credentials } from "../clients/credentials.ts";
import type { KubernetesClient } from "../clients/kubernetes/client.ts";
import type { KubernetesNode } from "../clients/kubernetes/types.ts";
import { imageIn, versionIn } from "../machine-config/kubernetes-versions.ts";
import { type Baseline, hasHalted, releasesIn } from "../rollout/model/baseline.ts";
import type { ReadContext } from "../rollout/model/context.ts";
import type { NodeSpec } from "../rollout/model/declared.ts";
import { findNode } from "../rollout/model/node-names.ts";
import { isUnverified } from "../rollout/model/node-state.ts";
import { attempt } from "../rollout/model/wait.ts";
import { anyApiServer, listNodes, reportedVersionsOf } from "../rollout/observe/kubernetes.ts";
import { readBaseline } from "../rollout/observe/read-baseline.ts";
import { commandLine } from "../util/command-line.ts";
import { RetryableError, UserError } from "../util/errors.ts";

/** @throws {UserError} If Talos would refuse the reboot, which comes only after the drain. */
export function assertMayReboot(file: string, { crt }: Credentials): void {
  const { subject = "" } = new X509Certificate(Buffer.from(crt, "base64"));
  if (!/\bO=os:(operator|admin)(\s|$)/.test(subject))
    throw new UserError(
      `A reboot needs a talosconfig with the role os:operator, which ${file} lacks.`,
    );
}

/**
 * Returns the nodes with the configs that stand in for their own.
 *
 * @throws {UserError} If the kubeconfig does not permit a drain, or if a change is unfinished that
 *   only a node's config could tell about.
 */
export async function assumeConfigs(
  context: ReadContext,
  declared: readonly NodeSpec[],
): Promise<NodeSpec[]> {
  const read = async (api: KubernetesClient) => {
    await assertMayDrain(api);
    return Promise.all([listNodes(api), readBaseline(api)]);
  };
  const answers = await attempt(anyApiServer(context).then(read));
  if (answers instanceof RetryableError)
    throw new UserError(
      `No node was rebooted, because the Kubernetes API cannot be read: ${answers.message}\n` +
        "Check the kubeconfig. While that API is down, a reboot needs the cluster's secrets.",
    );
  const [kubeNodes, baseline] = answers;
  const unfinished = describeUnfinished(declared, kubeNodes, baseline);
  if (unfinished)
    throw new UserError(
      `No node was rebooted, because ${unfinished}. A reboot could activate a config that ` +
        `os:operator cannot read.\nSomeone with the cluster's secrets has to run ${commandLine("status")}.`,
    );
  return declared.map((node) => ({
    ...node,
    machineConfig: withRunningKubelet(node.machineConfig, findNode(kubeNodes, node)),
    isConfigAssumed: true,
  }));
}

async function assertMayDrain(api: KubernetesClient): Promise<void> {
  const resourceAttributes = { verb: "create", resource: "pods", subresource: "eviction" };
  const { status } = await api.request<{ status: { allowed: boolean } }>(
    "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews",
    { method: "POST", body: { spec: { resourceAttributes } } },
  );
  if (!status.allowed)
    throw new UserError(
      "No node was rebooted, because the kubeconfig may not evict pods. It needs the role " +
        `phoebe:operator, which an administrator applies from ${commandLine("roles")}.`,
    );
}

/** Describes a change that has not passed, unless it is only an earlier reboot. */
function describeUnfinished(
  declared: readonly NodeSpec[],
  kubeNodes: readonly KubernetesNode[],
  baseline: Baseline | undefined,
): string | undefined {
  const changes = baseline?.changes ?? [];
  const hasOthers =
    changes.some(({ kind }) => kind !== "reboot") || releasesIn(baseline).length > 0;
  if (hasHalted(baseline) && hasOthers) return "a rollout is halted";
  const unverified = declared.find((node) => {
    const own = changes.filter(({ hostname }) => hostname === node.hostname);
    const wasOnlyRebooted = own.length > 0 && own.every(({ kind }) => kind === "reboot");
    return !node.paused && isUnverified(findNode(kubeNodes, node)) && !wasOnlyRebooted;
  });
  return unverified && `the last change of ${unverified.hostname} is unfinished`;
}

/** Keeps a node from failing its verification because the checkout has the next Kubernetes. */
function withRunningKubelet(config: string, kubeNode: KubernetesNode | undefined): string {
  const [image, declared] = [imageIn(config, "kubelet"), versionIn(config, "kubelet")];
  const running = reportedVersionsOf(kubeNode).kubelet;
  // A worker can report any text as its version.
  if (!image || !declared || !running || !/^v[\w.-]+$/.test(running)) return config;
  return config.replaceAll(image, image.replace(declared, running));
}
