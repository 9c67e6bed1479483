/** A valid repository that uses every kind of file, with the project in `talos/`. */
import { defaultSettings, secretsFile, stackFile } from "../../../support/project.ts";
import { variable } from "../../../unit/config/apps/flux/fixtures.ts";

const [controlPlane] = defaultSettings.nodes;

/** The files from which machine configs are rendered. */
export const machineFiles = {
  "talos/Pulumi.yaml": `
name: infra
runtime: nodejs
config: { "phoebe:drainTimeout": { default: 60 } }`,
  "talos/Pulumi.home.yaml": stackFile({
    nodes: [{ ...controlPlane, installDisk: { serial: "A1" }, schematic: "schematic.yaml" }],
    chartMirror: "charts",
    imageFactoryUrl: "https://factory.example",
  }),
  "talos/Pulumi.other.yaml": "config: { phoebe:clusterName: other, phoebe:secrets: other.yaml }",
  "talos/talsecret.yaml": secretsFile,
  "talos/schematic.yaml": `
overlay: { image: siderolabs/sbc, name: board, options: { a: b } }
customization:
  extraKernelArgs: [quiet]
  meta: [{ key: 12, value: a }]
  systemExtensions: { officialExtensions: [siderolabs/iscsi-tools] }`,
  "talos/patches/global/machine.yaml": `
machine:
  install: { wipe: false }
  kubelet: { extraArgs: { feature-gates: A=true }, extraConfig: { maxPods: 200 } }
  network: { interfaces: [{ interface: eth0, addresses: [10.0.0.11/24], vip: { ip: 10.0.0.8 } }] }
  env: { TOKEN: "op://vault/item/token" }
cluster:
  network: { podSubnets: [10.244.0.0/16] }`,
  "talos/patches/controller/documents.yaml": `
cluster: { apiServer: { admissionControl: { $patch: delete } } }
---
{ apiVersion: v1alpha1, kind: LinkConfig, name: eth1, addresses: [{ address: 10.0.1.11/24 }] }`,
};

/** The releases and manifests, and Flux's files. */
export const appFiles = {
  "talos/apps/flux.yaml": `
cluster: ../cluster
namespaces: ../apps
manifests: [{ path: ../bootstrap/secrets, namespace: tools }]
substitute: { OWNER: me }`,
  "talos/apps/kube-system/namespace.yaml": "metadata: { name: kube-system, labels: { a: b } }",
  "talos/apps/kube-system/cilium/release.yaml": `
{ chart: cilium, version: 1.20.1, repository: "https://helm.example", lifecycle: managed, cni: true }`,
  "talos/apps/kube-system/cilium/values.yaml": "{ kubeProxyReplacement: true, ipam: { mode: a } }",
  "talos/apps/kube-system/manifests/list.yaml": `
kind: List
items:
  - { apiVersion: v1, kind: Namespace, metadata: { name: a, labels: { a: b } } }
  - { apiVersion: v1, kind: Secret, metadata: { name: a, namespace: b }, data: { a: YQ== } }`,
  "talos/apps/kube-system/cilium/after/kustomization.yaml": `
resources: [../../../../../bootstrap/secrets]
nameSuffix: -copy
patches: [{ path: patch.yaml, target: { kind: Secret } }]
configMapGenerator: [{ name: a, files: [a=patch.yaml] }]
transformers: [labels.yaml]`,
  "talos/apps/kube-system/cilium/after/patch.yaml": "- { op: add, path: /type, value: Opaque }",
  "talos/apps/kube-system/cilium/after/labels.yaml": `
{ apiVersion: builtin, kind: LabelTransformer, metadata: { name: a }, labels: { a: b } }`,
  "talos/apps/tools/greeter/release.yaml": `
helmRelease: ../apps/tools/greeter/release.yaml
after: [kube-system/cilium]
timeout: 60`,
  "talos/apps/tools/monitor/release.yaml": `
{ helmRelease: ../apps/tools/monitor.yaml, lifecycle: crds }`,
  "bootstrap/secrets/kustomization.yaml": "{ namespace: tools, resources: [secret.yaml] }",
  "bootstrap/secrets/secret.yaml": `
{ apiVersion: v1, kind: Secret, metadata: { name: key }, stringData: { a: "op://a/b/c" } }`,
  "bootstrap/helmfile.yaml": `
repositories: [{ name: charts, url: "https://helm.example" }]
releases:
  - { name: monitor, namespace: tools, chart: charts/monitor, version: 1.0.0 }
  - name: greeter
    namespace: tools
    needs: [tools/monitor]
    hooks: [{ command: kubectl, args: [apply, -k, secrets] }]`,
  "cluster/instance.yaml": `
apiVersion: fluxcd.controlplane.io/v1
kind: FluxInstance
metadata: { name: flux, namespace: flux-system }
spec:
  sync: { path: cluster }
  kustomize:
    patches:
      - target: { kind: Kustomization }
        patch: "- { op: add, path: /spec/wait, value: true }"`,
  "cluster/apps.yaml": `
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: { name: apps, namespace: flux-system }
spec:
  path: ./apps
  sourceRef: { kind: GitRepository, name: flux-system }
  components: [../absent]
  ignoreMissingComponents: true
  postBuild:
    substitute: { SIZE: "2" }
    substituteFrom: [{ kind: ConfigMap, name: settings }, { kind: Secret, name: key }]
  patches:
    - target: { kind: HelmRelease, name: greeter, labelSelector: "tier in (a, b)" }
      patch: "- { op: add, path: /spec/install/crds, value: Create }"`,
  "cluster/settings.yaml": `
apiVersion: v1
kind: ConfigMap
metadata: { name: settings, namespace: flux-system }
data: { DOMAIN: example.org }
---
{ apiVersion: v1, kind: Secret, metadata: { name: key, namespace: flux-system } }`,
  "common/kustomization.yaml": "{ kind: Component, resources: [namespace.yaml] }",
  "common/namespace.yaml": "{ apiVersion: v1, kind: Namespace, metadata: { name: _ } }",
  "apps/tools/kustomization.yaml": `
namespace: tools
components: [../../common]
resources: [greeter, monitor.yaml]
images: [{ name: other, newTag: a }]
patches: [{ path: interval.yaml }]
replacements:
  - source: { kind: Namespace }
    targets: [{ select: { kind: HelmRelease }, fieldPaths: [spec.a], options: { create: true } }]`,
  "apps/tools/interval.yaml": `
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: { name: monitor }
spec: { interval: 1h }`,
  "apps/tools/monitor.yaml": `
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: { name: monitor }
spec:
  chart: { spec: { chart: monitor, version: 1.0.0, sourceRef: { kind: HelmRepository, name: a } } }
---
apiVersion: source.toolkit.fluxcd.io/v1
kind: HelmRepository
metadata: { name: a }
spec: { url: "https://helm.example" }`,
  "apps/tools/greeter/kustomization.yaml": `
resources: [release.yaml]
generatorOptions: { disableNameSuffixHash: true }
configMapGenerator: [{ name: values, files: [values.yaml], literals: ["more={ a: 1 }"] }]`,
  "apps/tools/greeter/values.yaml": `host: "${variable("DOMAIN")}"`,
  "apps/tools/greeter/release.yaml": `
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: { name: greeter, labels: { tier: a } }
spec:
  chartRef: { kind: OCIRepository, name: greeter }
  timeout: 5m
  install: { disableWait: true }
  dependsOn: [{ name: monitor, namespace: tools }]
  values: { replicas: "${variable("SIZE:=1")}" }
  valuesFrom:
    - { kind: ConfigMap, name: values }
    - { kind: ConfigMap, name: values, valuesKey: more, optional: true }
---
apiVersion: source.toolkit.fluxcd.io/v1
kind: OCIRepository
metadata: { name: greeter }
spec: { url: "oci://registry.example/greeter", ref: { tag: 1.2.3 } }`,
};
