import { expect, test } from "vitest";
import { readStack } from "../../../../lib/config/load.ts";
import { defaultSettings, project } from "../../../support/project.ts";

const coredns =
  "chart: coredns\nversion: 1.0.0\nrepository: https://helm.example\nlifecycle: managed\n";
// `project` already declares the Cilium release as the CNI.
const files = {
  "apps/kube-system/cilium/values.yaml": "kubeProxyReplacement: true\n",
  "apps/kube-system/coredns/release.yaml": coredns,
};
const v1alpha1Stack = { ...defaultSettings, talosContract: "v1.13" };
const multiDocumentStack = { ...defaultSettings, talosContract: "v1.14" };
const document = (kind: string, content: string) =>
  `apiVersion: v1alpha1\nkind: ${kind}\n${content}\n`;

test.each([
  ["a CNI", v1alpha1Stack, "cluster: { network: { cni: { name: flannel } } }", "cilium"],
  ["kube-proxy", v1alpha1Stack, "cluster: { proxy: { disabled: false } }", "cilium"],
  ["CoreDNS", v1alpha1Stack, "cluster: { coreDNS: { disabled: false } }", "coredns"],
  [
    "a CNI",
    multiDocumentStack,
    document("KubeFlannelCNIConfig", "backendType: vxlan\nbackendPort: 4789"),
    "cilium",
  ],
  ["kube-proxy", multiDocumentStack, document("KubeProxyConfig", "$patch: delete"), "cilium"],
  ["CoreDNS", multiDocumentStack, document("KubeCoreDNSConfig", "enabled: true"), "coredns"],
])("%s cannot come from both Talos and a Helm release", async (name, cluster, patch, release) => {
  const root = project({ ...files, "patches/controller/a.yaml": patch });
  await expect(readStack(root, "Pulumi.home.yaml", cluster)).rejects.toThrow(
    `patches/controller/a.yaml: Talos deploys ${name}, which apps/kube-system/${release} replaces`,
  );
  await expect(
    readStack(root, "Pulumi.home.yaml", { ...cluster, apps: [] }),
  ).resolves.toMatchObject({ releases: [] });
});

test("the override accepts a second CoreDNS, and no other add-on", async () => {
  const stack = { ...v1alpha1Stack, allow: ["check/duplicate-add-on/coredns"] };
  const readWith = (addOn: string) => {
    const patch = `cluster: { ${addOn}: { disabled: false } }`;
    return readStack(
      project({ ...files, "patches/controller/a.yaml": patch }),
      "Pulumi.home.yaml",
      stack,
    );
  };
  await readWith("coreDNS");
  await expect(readWith("proxy")).rejects.toThrow("[duplicate-add-on]");
});
