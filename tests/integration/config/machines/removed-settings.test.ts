/** Tests the detection of feature gates, flags and APIs that a Kubernetes version has removed. */

import { expect, test } from "vitest";
import { readStack } from "../../../../lib/config/load.ts";
import { defaultSettings, project } from "../../../support/project.ts";

const featureGatesPatch = (settings: string) =>
  `cluster: { apiServer: { extraArgs: { feature-gates: "NodeSwap=true,${settings}" } } }`;
const kubelet = (settings: string) => `machine: { kubelet: { ${settings} } }`;

test("removed settings and APIs are reported together, each with its file", async () => {
  const root = project({
    "patches/controller/gates.yaml": featureGatesPatch("SidecarContainers=true"),
    "patches/nodes/c1/kubelet.yaml": [
      "# SidecarContainers=true is in another patch.",
      kubelet("extraArgs: { containerd: a }"),
    ].join("\n"),
    "apps/web/manifests/range.yaml":
      "apiVersion: networking.k8s.io/v1beta1\nkind: ServiceCIDR\nmetadata: { name: more }\n",
  });
  const problems = await readStack(root, "Pulumi.home.yaml", defaultSettings).catch(
    (error: Error) => error.message,
  );
  expect(problems).toBe(`[removed-setting] Kubernetes v1.37.3: 2 problems
  patches/controller/gates.yaml: cluster.apiServer.extraArgs.feature-gates: \
Kubernetes 1.37 no longer accepts SidecarContainers=true: \
remove it, or kube-apiserver does not start
  patches/nodes/c1/kubelet.yaml: machine.kubelet.extraArgs.containerd: \
Kubernetes 1.37 no longer accepts kubelet --containerd: remove it, or kubelet does not start
[removed-api] Kubernetes v1.37.3: one problem
  apps/web/manifests/range.yaml:1: \
Kubernetes 1.37 removed ServiceCIDR of networking.k8s.io/v1beta1: use networking.k8s.io/v1`);
});
