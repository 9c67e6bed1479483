/** Tests the detection of feature gates, flags and APIs that a Kubernetes version has removed. */

import { expect, test } from "vitest";
import {
  checkRemovedSettings,
  versionWarnings,
} from "../../../../lib/config/machines/removed-settings.ts";
import { readStackFile, stackFiles } from "../../../../lib/config/settings.ts";

const featureGatesPatch = (settings: string) =>
  `cluster: { apiServer: { extraArgs: { feature-gates: "NodeSwap=true,${settings}" } } }`;
const kubelet = (settings: string) => `machine: { kubelet: { ${settings} } }`;

test.each([
  [
    "accepts a feature gate before its removal",
    "v1.34.4",
    featureGatesPatch("UserNamespacesPodSecurityStandards=true"),
    undefined,
  ],
  [
    "refuses a removed feature gate",
    "v1.35.0",
    featureGatesPatch("UserNamespacesPodSecurityStandards=true"),
    /1.35 no longer accepts UserNamespacesPodSecurityStandards=true/,
  ],
  [
    "refuses one after a space",
    "v1.37.3",
    featureGatesPatch(" SidecarContainers=true"),
    /no longer accepts SidecarContainers=true/,
  ],
  [
    "refuses one whose value is spelled differently",
    "v1.37.3",
    featureGatesPatch("SidecarContainers = True"),
    /no longer accepts SidecarContainers=true/,
  ],
  [
    "accepts a locked feature gate at its locked value",
    "v1.36.3",
    featureGatesPatch("GitRepoVolumeDriver=false"),
    undefined,
  ],
  [
    "refuses a locked feature gate at the other value",
    "v1.36.3",
    featureGatesPatch("GitRepoVolumeDriver=true"),
    /1.36 no longer accepts GitRepoVolumeDriver=true/,
  ],
  [
    "refuses a removed feature gate in the kubelet's config",
    "v1.37.3",
    kubelet("extraConfig: { featureGates: { SidecarContainers: true } }"),
    /SidecarContainers=true/,
  ],
  [
    "refuses a flag that an earlier version removed",
    "v1.37.3",
    kubelet("extraArgs: { pod-infra-container-image: a }"),
    /1.35 .* kubelet does not start/,
  ],
  [
    "refuses a flag that the oldest versions have removed",
    "v1.33.0",
    "cluster: { apiServer: { extraArgs: { cloud-provider: external } } }",
    /1.33 no longer accepts kube-apiserver --cloud-provider/,
  ],
  [
    "accepts a flag that only another component removed",
    "v1.37.3",
    "cluster: { apiServer: { extraArgs: { containerd: a } } }",
    undefined,
  ],
  [
    "checks KubeletConfig documents",
    "v1.37.3",
    "kind: KubeletConfig\nconfig: { featureGates: { SidecarContainers: true } }",
    /KubeletConfig.config.featureGates: /,
  ],
  [
    "checks KubeSchedulerConfig documents",
    "v1.37.3",
    "kind: KubeSchedulerConfig\nextraArgs: { feature-gates: [SidecarContainers=true] }",
    /kube-scheduler does/,
  ],
])("%s", (_, version, config, expectedError) => {
  expect(errorOf(version, config)).toMatch(expectedError ?? /^$/);
});

/** Returns the error for a config, which is also its only patch. Empty if there is none. */
function errorOf(version: string, config: string): string {
  const patches = new Map([["c1", [{ file: "patches/a.yaml", text: config }]]]);
  try {
    checkRemovedSettings(version, new Map([["c1", config]]), patches);
    return "";
  } catch (error) {
    return (error as Error).message;
  }
}

const apiServer = (flags: string) => `cluster: { apiServer: { extraArgs: { ${flags} } } }`;
const proxyFlag = "extraArgs: { feature-gates: SidecarContainers=true }";
const proxyGates = "kind: KubeProxyConfig\nconfig: { featureGates: { SidecarContainers: true } }";

// biome-ignore format: a table
test.each([
  [1.37, apiServer("runtime-config: scheduling.k8s.io/v1alpha2=true"), "the API version scheduling.k8s.io/v1alpha2"],
  [1.37, apiServer('runtime-config: "api/all=true, scheduling.k8s.io/v1alpha2"'), "the API version scheduling.k8s.io/v1alpha2"],
  [1.36, apiServer("runtime-config: [api/beta=true, autoscaling/v2beta2=false]"), "the API version autoscaling/v2beta2"],
  [1.34, apiServer("runtime-config: networking.k8s.io/v1alpha1/ipaddresses=true"), "the API version networking.k8s.io/v1alpha1"],
  [1.37, apiServer('enable-admission-plugins: "AlwaysPullImages,JobValidation"'), "the admission plugin JobValidation"],
  [1.37, "kind: KubeAPIServerConfig\nextraArgs: { disable-admission-plugins: PodGroupWorkloadExists }", "the admission plugin PodGroupWorkloadExists"],
  [1.37, `cluster: { proxy: { ${proxyFlag} } }`, "SidecarContainers=true: remove it, or kube-proxy"],
  [1.37, proxyGates, "SidecarContainers=true: remove it, or kube-proxy"],
  [1.32, apiServer("feature-gates: MemoryManager=false"), "MemoryManager=false"],
  [1.33, apiServer('feature-gates: "kube:SidecarContainers=false"'), "SidecarContainers=false"],
  [1.34, kubelet("extraConfig: { featureGates: { NodeSwap: false } }"), "NodeSwap=false"],
  [1.37, apiServer('emulated-version: "1.35", feature-gates: SidecarContainers=true'), "SidecarContainers=true"],
])("Kubernetes %s is the first to refuse %j", (minor, config, name) => {
  const error = errorOf(`v${minor}.0`, config);
  expect(error).toContain(`Kubernetes ${minor} no longer accepts ${name}`);
  expect(error).toContain("patches/a.yaml: ");
  expect(errorOf(`v${(minor - 0.01).toFixed(2)}.0`, config)).toBe("");
});

// biome-ignore format: a table
test.each([
  ["an API version that is registered, but no longer served", apiServer("runtime-config: networking.k8s.io/v1beta1=true")],
  ["a removed resource of a registered API version", apiServer("runtime-config: resource.k8s.io/v1alpha3/deviceclasses=true")],
  ["the configuration of a removed admission plugin", "cluster: { apiServer: { admissionControl: [{ name: JobValidation }] } }"],
  ["the flag of a kube-proxy that is not deployed", `cluster: { proxy: { disabled: true, ${proxyFlag} } }`],
  ["the gates of a kube-proxy that is not deployed", `${proxyGates}\nenabled: false`],
  ["the flag of a kube-proxy that reads a file instead", `kind: KubeProxyConfig\n${proxyFlag}`],
  ["kube-proxy's flag in a worker's config", `machine: { type: worker }\ncluster: { proxy: { ${proxyFlag} } }`],
  ["a gate that the emulated version has not locked", apiServer("emulated-version: kube=1.35, feature-gates: ImageVolume=false")],
])("Kubernetes 1.37 accepts %s", (_, config) => {
  expect(errorOf("v1.37.3", config)).toBe("");
});

test("lib/config/machines/removed.json covers each stack's Kubernetes version: npm run generate:removed", () => {
  const root = `${import.meta.dirname}/../../../..`;
  for (const file of stackFiles(root).values())
    expect(versionWarnings(String(readStackFile(root, file).kubernetesVersion)), file).toEqual([]);
  expect(versionWarnings("v1.99.0")).toHaveLength(1);
});
