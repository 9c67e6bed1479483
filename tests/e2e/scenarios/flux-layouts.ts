/**
 * Two common layouts of a Flux repository, and the way from `phoebe import` to a rebuilt cluster.
 * Each needs one machine. No Flux runs, so the cluster is checked up to the handover.
 */
import { join } from "node:path";
import { execa } from "execa";
import { expect } from "vitest";
import { stringify } from "yaml";
import { packStandIn } from "../../../lab/chart-mirror.ts";
import type { Release } from "../../../lib/config/apps/types.ts";
import { writeFiles } from "../../../lib/util/files.ts";
import { readText } from "../../../lib/util/reader.ts";
import { Lab, root, step } from "../lab.ts";
import { copyRepository } from "../repository.ts";
import { olderKubernetes } from "../versions.ts";

type Files = Record<string, string>;

interface Layout {
  /** The cluster's name, and its only node's address. */
  readonly name: string;
  readonly address: string;
  /** The `cluster` section of the running cluster's machine config. */
  readonly cluster: object;
  readonly files: Files;
  /** The files that the owner adds, by a phrase of the import's output that asks for them. */
  readonly todo?: Record<string, Files>;
  readonly verify: (lab: Lab) => Promise<void>;
}

const yaml = (...documents: object[]) => documents.map((each) => stringify(each)).join("---\n");
const object = (apiVersion: string, kind: string, metadata: object, rest: object = {}) => ({
  apiVersion,
  kind,
  metadata,
  ...rest,
});
const source = (kind: string, metadata: object, spec: object) =>
  object("source.toolkit.fluxcd.io/v1", kind, metadata, { spec: { interval: "1h", ...spec } });
const helmRelease = (metadata: object, spec: object) =>
  object("helm.toolkit.fluxcd.io/v2", "HelmRelease", metadata, { spec });
const sourceRef = { kind: "GitRepository", name: "flux-system", namespace: "flux-system" };
const kustomization = (metadata: object, spec: object) =>
  object("kustomize.toolkit.fluxcd.io/v1", "Kustomization", metadata, {
    spec: { interval: "1h", prune: true, sourceRef, ...spec },
  });
const inFluxSystem = (name: string) => ({ name, namespace: "flux-system" });
const secret = (name: string) =>
  object("v1", "Secret", inFluxSystem(name), { stringData: { key: `op://home/${name}/key` } });
const decryption = { provider: "sops", secretRef: { name: "sops-age" } };

/** No controller reports on the objects, and a run would wait 30 seconds for that. */
const readyByDefault = {
  type: "object",
  "x-kubernetes-preserve-unknown-fields": true,
  default: { conditions: [{ type: "Ready", status: "True" }] },
};

const crd = (group: string, kind: string, plural: string) =>
  object(
    "apiextensions.k8s.io/v1",
    "CustomResourceDefinition",
    { name: `${plural}.${group}` },
    {
      spec: {
        group,
        scope: "Namespaced",
        names: { kind, plural },
        versions: [
          {
            name: "v1",
            served: true,
            storage: true,
            schema: {
              openAPIV3Schema: {
                type: "object",
                "x-kubernetes-preserve-unknown-fields": true,
                properties: { status: readyByDefault },
              },
            },
          },
        ],
      },
    },
  );

/** The templates of the charts that the lab has no stand-in for. */
const charts = {
  monitoring: yaml(crd("monitoring.example.org", "Monitor", "monitors")),
  "flux-operator": yaml(
    crd("fluxcd.controlplane.io", "FluxInstance", "fluxinstances"),
    object("monitoring.example.org/v1", "Monitor", { name: "flux-operator" }),
  ),
  "flux-instance": `{ apiVersion: fluxcd.controlplane.io/v1, kind: FluxInstance,
    metadata: { name: flux }, spec: {{ toJson .Values.instance }} }`,
};

const ciliumValues = {
  kubeProxyReplacement: true,
  k8sServiceHost: "127.0.0.1",
  k8sServicePort: 7445,
  cluster: { name: `\${CLUSTER:=unset}` },
};
const withoutCni = { network: { cni: { name: "none" } }, proxy: { disabled: true } };

const read = (lab: Lab, namespace: string, name: string, path: string) =>
  lab.kubectl("get", name, `--namespace=${namespace}`, `--output=jsonpath={${path}}`);
const ciliumValuesIn = async (lab: Lab) =>
  JSON.parse(await lab.run("helm", "get", "values", "cilium", "-nkube-system", "-ojson"));

/** Returns the files of `kubernetes/apps/<namespace>/`, from the values of its releases. */
function namespaceFolder(namespace: string, releases: Record<string, object>): Files {
  const folder = `kubernetes/apps/${namespace}`;
  const apps = Object.entries(releases).flatMap(([name, values]) => [
    [
      `${folder}/${name}/ks.yaml`,
      yaml(
        kustomization({ name }, { path: `./${folder}/${name}/app`, targetNamespace: namespace }),
      ),
    ],
    [
      `${folder}/${name}/app/helmrelease.yaml`,
      yaml(
        helmRelease(
          { name },
          {
            chart: {
              kind: "OCIRepository",
              spec: { url: `oci://charts.invalid/${name}`, ref: { tag: "1.0.0" } },
            },
            values,
          },
        ),
      ),
    ],
  ]);
  const resources = Object.keys(releases).map((name) => `./${name}/ks.yaml`);
  const components = ["../../components/common"];
  return {
    ...Object.fromEntries(apps),
    [`${folder}/kustomization.yaml`]: yaml({ namespace, components, resources }),
  };
}

/** flux-operator, inline charts, one folder per namespace, and helmfiles for the first apps. */
const withOperator: Layout = {
  name: "operator",
  address: "10.190.1.11",
  cluster: { ...withoutCni, coreDNS: { disabled: true } },
  files: {
    ...namespaceFolder("kube-system", {
      cilium: ciliumValues,
      coredns: { service: { clusterIP: "10.96.0.10" } },
    }),
    ...namespaceFolder("observability", { monitoring: {} }),
    ...namespaceFolder("flux-system", {
      "flux-operator": {},
      "flux-instance": { instance: { sync: { path: "kubernetes/flux/cluster" } } },
    }),
    "kubernetes/components/common/kustomization.yaml": yaml({
      kind: "Component",
      resources: ["namespace.yaml"],
    }),
    "kubernetes/components/common/namespace.yaml": yaml(
      object("v1", "Namespace", { name: "not-used", annotations: { owner: "flux" } }),
    ),
    "kubernetes/flux/cluster/ks.yaml": yaml(
      kustomization(inFluxSystem("apps"), {
        path: "./kubernetes/apps",
        decryption,
        patches: [
          {
            target: { kind: "Kustomization" },
            patch: yaml(
              kustomization(
                { name: "_" },
                { postBuild: { substitute: { CLUSTER: "from-parent" } } },
              ),
            ),
          },
        ],
      }),
    ),
    "bootstrap/resources.yaml.j2": yaml(secret("sops-age")),
    "bootstrap/helmfile.d/00-crds.yaml":
      "releases: [{ name: monitoring, namespace: observability }]",
    "bootstrap/helmfile.d/01-apps.yaml": yaml({
      releases: [
        { name: "cilium", namespace: "kube-system" },
        { name: "coredns", namespace: "kube-system", needs: ["cilium"] },
        { name: "flux-operator", namespace: "flux-system", needs: ["kube-system/coredns"] },
        { name: "flux-instance", namespace: "flux-system", needs: ["flux-operator"] },
      ].map((release) => ({ ...release, values: ["values.yaml.gotmpl"] })),
    }),
    "bootstrap/helmfile.d/values.yaml.gotmpl":
      '{{ (fromYaml (readFile "…")).spec.values | toYaml }}',
  },
  async verify(lab) {
    expect(await ciliumValuesIn(lab)).toMatchObject({ cluster: { name: "from-parent" } });
    expect(await read(lab, "flux-system", "fluxinstance/flux", ".spec.sync.path")).toBe(
      "kubernetes/flux/cluster",
    );
    expect(await read(lab, "flux-system", "secret/sops-age", ".data.key")).not.toBe("");
    expect(
      await read(lab, "default", "namespace/observability", ".metadata.annotations.owner"),
    ).toBe("flux");
  },
};

const labels = { app: "kustomize-controller" };
const controller = object("apps/v1", "Deployment", inFluxSystem(labels.app), {
  spec: {
    selector: { matchLabels: labels },
    template: {
      metadata: { labels },
      spec: { containers: [{ name: "manager", image: "images.invalid/kustomize-controller:v1" }] },
    },
  },
});

/** `flux bootstrap`, with Talos's CoreDNS and no helmfile. */
const withBootstrap: Layout = {
  name: "bootstrapped",
  address: "10.190.2.11",
  cluster: withoutCni,
  files: {
    "clusters/main/flux-system/kustomization.yaml": yaml({
      resources: ["gotk-components.yaml", "gotk-sync.yaml"],
    }),
    "clusters/main/flux-system/gotk-components.yaml": yaml(
      object("v1", "Namespace", { name: "flux-system" }),
      crd("source.toolkit.fluxcd.io", "GitRepository", "gitrepositories"),
      crd("kustomize.toolkit.fluxcd.io", "Kustomization", "kustomizations"),
      controller,
    ),
    "clusters/main/flux-system/gotk-sync.yaml": yaml(
      source("GitRepository", inFluxSystem("flux-system"), {
        url: "ssh://git@git.invalid/home",
        secretRef: { name: "flux-system" },
      }),
      kustomization(inFluxSystem("flux-system"), { path: "./clusters/main" }),
    ),
    "clusters/main/infrastructure.yaml": yaml(
      object("v1", "ConfigMap", inFluxSystem("settings"), { data: { CLUSTER: "from-settings" } }),
      kustomization(inFluxSystem("infrastructure"), {
        path: "./infrastructure/controllers",
        decryption,
        postBuild: { substituteFrom: [{ kind: "ConfigMap", name: "settings" }] },
      }),
    ),
    "infrastructure/controllers/cilium.yaml": yaml(
      source("HelmRepository", inFluxSystem("cilium"), { url: "https://charts.invalid" }),
      helmRelease(
        { name: "cilium", namespace: "kube-system" },
        {
          chart: {
            spec: {
              chart: "cilium",
              version: "1.0.0",
              sourceRef: { kind: "HelmRepository", ...inFluxSystem("cilium") },
            },
          },
          values: ciliumValues,
        },
      ),
    ),
    "infrastructure/keys/sops-age.yaml": yaml(secret("sops-age")),
  },
  todo: {
    "the Secret flux-system/flux-system": {
      "stacks/bootstrapped/apps/flux-system/manifests/git.yaml": yaml(secret("flux-system")),
    },
  },
  async verify(lab) {
    expect(await ciliumValuesIn(lab)).toMatchObject({ cluster: { name: "from-settings" } });
    const names = "kustomizations,gitrepositories,deployments,secrets";
    expect((await read(lab, "flux-system", names, ".items[*].metadata.name")).split(" ")).toEqual([
      ...["flux-system", "flux-system", "kustomize-controller"],
      ...["flux-system", "sops-age"],
    ]);
  },
};

/** The layouts, by what installs Flux. */
export const layouts = Object.entries({
  "flux-operator": withOperator,
  "flux bootstrap": withBootstrap,
});

async function packCharts(mirror: string): Promise<void> {
  for (const [name, template] of Object.entries(charts)) {
    writeFiles(join(mirror, name), [
      ["Chart.yaml", yaml({ apiVersion: "v2", name, version: "1.0.0" })],
      ["templates/all.yaml", template],
    ]);
    await execa("tar", ["-czf", `${name}-1.0.0.tgz`, name], { cwd: mirror });
  }
  for (const chart of ["cilium", "coredns"])
    packStandIn(mirror, { chart, version: "1.0.0" } as Release);
}

/** Imports a machine config in a repository with this layout, and installs an empty machine. */
export async function importAndRebuild(layout: Layout): Promise<void> {
  const { name, address } = layout;
  const project = await copyRepository();
  const run = execa({ cwd: project, stdin: "ignore" });
  writeFiles(project, Object.entries(layout.files));
  await packCharts(join(project, ".lab/mirror"));

  await step("the import names what is left to do", async () => {
    const patch = { cluster: { ...layout.cluster, allowSchedulingOnControlPlanes: true } };
    const hostname = {
      apiVersion: "v1alpha1",
      kind: "HostnameConfig",
      auto: "off",
      hostname: name,
    };
    const schematic = "376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba";
    await run("talosctl", [
      ...["gen", "config", name, `https://${address}:6443`, "--talos-version=v1.13"],
      `--kubernetes-version=${olderKubernetes.slice(1)}`,
      ...["--output-types=controlplane", "--output=.lab/node.yaml"],
      `--install-image=factory.talos.dev/metal-installer/${schematic}:v1.14.1`,
      ...[patch, hostname].map((each) => `--config-patch=${JSON.stringify(each)}`),
    ]);
    const command = [join(root, "cli/main.ts"), "import", ".lab/node.yaml"];
    const { stdout } = await run("node", [...command, `--address=${name}=${address}`]);
    expect(stdout).toContain("0 differences");
    for (const [phrase, files] of Object.entries(layout.todo ?? {})) {
      expect(readText(project, `stacks/${name}/REBUILD.md`)).toContain(phrase);
      writeFiles(project, Object.entries(files));
    }
  });

  await step("the stack brings up an empty machine", async () => {
    const lab = await Lab.start(name, { chartMirror: ".lab/mirror" }, { stack: name, project });
    expect((await lab.up()).text).toMatch(/Flux's \w+ flux-system\/\S+ is ready/);
    await lab.writeCredentials();
    expect(await lab.nodeStatuses()).toEqual({ [name]: "Ready" });
    await layout.verify(lab);
  });
}
