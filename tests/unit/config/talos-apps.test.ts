import { expect, test } from "vitest";
import { readStack } from "../../../config/load.ts";
import { defaultSettings, project } from "../../project.ts";

const coredns =
  "chart: coredns\nversion: 1.0.0\nrepository: https://helm.example\nlifecycle: managed\n";
const files = {
  "apps/kube-system/cilium/values.yaml": "kubeProxyReplacement: true\n",
  "apps/kube-system/coredns/release.yaml": coredns,
};
const [older, newer] = [defaultSettings, { ...defaultSettings, talosContract: "v1.14" }];
const document = (kind: string, content: string) =>
  `apiVersion: v1alpha1\nkind: ${kind}\n${content}\n`;

test.each([
  ["a CNI", older, "cluster: { network: { cni: { name: flannel } } }", "cilium"],
  ["kube-proxy", older, "cluster: { proxy: { disabled: false } }", "cilium"],
  ["CoreDNS", older, "cluster: { coreDNS: { disabled: false } }", "coredns"],
  [
    "a CNI",
    newer,
    document("KubeFlannelCNIConfig", "backendType: vxlan\nbackendPort: 4789"),
    "cilium",
  ],
  ["kube-proxy", newer, document("KubeProxyConfig", "$patch: delete"), "cilium"],
  ["CoreDNS", newer, document("KubeCoreDNSConfig", "enabled: true"), "coredns"],
])("%s cannot come from both Talos and a release", async (name, cluster, patch, release) => {
  const root = project({ ...files, "patches/controller/a.yaml": patch });
  await expect(readStack(root, "Pulumi.home.yaml", cluster)).rejects.toThrow(
    `patches/controller/a.yaml: Talos deploys ${name}, which apps/kube-system/${release} replaces`,
  );
  await expect(
    readStack(root, "Pulumi.home.yaml", { ...cluster, apps: [] }),
  ).resolves.toMatchObject({ releases: [] });
});
