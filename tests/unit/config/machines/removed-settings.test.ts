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
  const check = () =>
    checkRemovedSettings(
      version,
      new Map([["c1", config]]),
      new Map([["c1", [{ file: "patches/a.yaml", text: config }]]]),
    );
  if (expectedError) expect(check).toThrow(expectedError);
  else expect(check).not.toThrow();
});

test("lib/config/machines/removed.json covers each stack's Kubernetes version: npm run generate:removed", () => {
  const root = `${import.meta.dirname}/../../../..`;
  for (const file of stackFiles(root).values())
    expect(versionWarnings(String(readStackFile(root, file).kubernetesVersion)), file).toEqual([]);
  expect(versionWarnings("v1.99.0")).toHaveLength(1);
});
