/**
 * Apps that are read from Flux's manifests, and the CRDs of charts. The default lifecycle of a
 * HelmRelease is `bootstrap`. The first test uses Helm 4, as Flux does. All other labs use Helm 3.
 */
import { join } from "node:path";
import { execaSync } from "execa";
import { expect, onTestFinished, test, vi } from "vitest";
import { ensureTools } from "../../lab/install-tools.ts";
import { helmCli, programOf } from "../../lab/tools.ts";
import { buildManifests } from "../../lib/config/apps/kustomize.ts";
import { parseDocuments } from "../../lib/util/yaml.ts";
import { project } from "../support/project.ts";
import { Lab, nodes, root, step } from "./lab.ts";
import { importAndRebuild, layouts } from "./scenarios/flux-layouts.ts";
import { correctFluxSync } from "./scenarios/flux-never-syncs.ts";

const crd = (kind: string, properties = "") => `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: ${kind.toLowerCase()}s.example.org }
spec:
  group: example.org
  scope: Namespaced
  names: { kind: ${kind}, plural: ${kind.toLowerCase()}s }
  versions:
    - name: v1
      served: true
      storage: true
      schema: { openAPIV3Schema: { type: object, properties: { ${properties} } } }
`;
const customResource = (kind: string, fields = "") =>
  `{ apiVersion: example.org/v1, kind: ${kind}, metadata: { name: one }, ${fields} }`;

const helmRelease = (name: string, version: string, spec: string) => `
apiVersion: source.toolkit.fluxcd.io/v1
kind: OCIRepository
metadata: { name: ${name} }
spec: { url: "oci://registry.example/${name}", ref: { tag: ${version} } }
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: { name: ${name} }
spec: { chartRef: { kind: OCIRepository, name: ${name} }, ${spec} }
`;
const watchedHelmRelease = (version: string) =>
  helmRelease("watched", version, `storageNamespace: flux, values: { label: v${version} }`);
const kettleReleaseFile = (version: string) =>
  `{ chart: kettle, version: ${version}, repository: "https://a.example", lifecycle: managed }`;

const ciliumReleaseFile = `{ chart: cilium, version: 1.0.0, repository: "https://a.example",
  lifecycle: bootstrap, cni: true }`;

/**
 * The files of each chart, by `<name>-<version>`. `watcher` provides CRDs, `watched` uses one of
 * them, and `kettle` changes its own CRD in version 2.0.0.
 */
const charts = {
  "watcher-1.0.0": {
    "crds/probes.yaml": crd("Probe", "label: { type: string }"),
    "templates/alarms.yaml": `{{ if .Values.alarms }}${crd("Alarm")}{{ end }}`,
    "templates/alarm.yaml": customResource("Alarm"),
    "charts/sub/Chart.yaml": "{ apiVersion: v2, name: sub, version: 1.0.0 }",
    "charts/sub/crds/two.yaml": `${crd("Rule")}---${crd("Silence")}`,
  },
  "watched-1.0.0": {
    "templates/probe.yaml": customResource("Probe", 'label: "{{ .Values.label }}"'),
  },
  "kettle-1.0.0": {
    "crds/crd.yaml": crd("Kettle"),
    "templates/one.yaml": customResource("Kettle"),
  },
  "kettle-2.0.0": {
    "crds/crd.yaml": crd("Kettle", "whistle: { type: boolean }"),
    "templates/one.yaml": customResource("Kettle", "whistle: true"),
  },
};

function packChart(lab: Lab, id: string, files: Record<string, string>): void {
  const [name, version] = id.split("-");
  const metadata = { "Chart.yaml": `{ apiVersion: v2, name: ${name}, version: ${version} }` };
  for (const [file, text] of Object.entries({ ...metadata, ...files }))
    lab.write(`charts/${id}/${file}`, text);
  execaSync("tar", ["-czf", `${id}.tgz`, id], { cwd: join(root, lab.path("charts")) });
}

const filesFor = (fluxDir: string) => ({
  "flux/tools/namespace.yaml":
    "{ apiVersion: v1, kind: Namespace, metadata: { name: _, labels: { team: a } } }",
  "flux/tools/watcher.yaml": helmRelease("watcher", "1.0.0", "values: { alarms: true }"),
  "flux/tools/watched.yaml": watchedHelmRelease("1.0.0"),
  "flux/tools/rule.yaml": customResource("Rule"),
  "flux/tools/secrets/kustomization.yaml":
    "{ namespace: tools, namePrefix: git-, resources: [secret.yaml] }",
  "flux/tools/secrets/secret.yaml":
    "apiVersion: v1\nkind: Secret\nmetadata: { name: key }\nstringData:\n  a: |\n    op://a/b/c\n",
  "apps/flux.yaml": `{ namespaces: ${fluxDir}, manifests: [${fluxDir}/tools/secrets] }`,
  "apps/tools/watcher/release.yaml": `
    helmRelease: ${fluxDir}/tools/watcher.yaml
    lifecycle: crds`,
  "apps/tools/watched/release.yaml": `
    helmRelease: ${fluxDir}/tools/watched.yaml
    manifests: [${fluxDir}/tools/rule.yaml]`,
  "apps/tools/kettle/release.yaml": kettleReleaseFile("1.0.0"),
});

/** Gives Helm 4 to the labs of the current test. */
async function useHelm4(): Promise<void> {
  await ensureTools([helmCli(4)]);
  vi.stubEnv("LAB_HELM", programOf(helmCli(4), "helm"));
  onTestFinished(() => void vi.unstubAllEnvs());
}

test("Flux's files bootstrap a cluster, and a chart's CRDs are created or upgraded", async () => {
  await useHelm4();
  const lab = await Lab.start("flux", {
    endpoint: "https://10.190.0.11:6443",
    nodes: nodes("flux", "10.190.0", { controlPlane: 1 }),
  });
  for (const [file, text] of Object.entries(filesFor(lab.path("flux")))) lab.write(file, text);
  for (const [id, files] of Object.entries(charts)) packChart(lab, id, files);
  lab.write("apps/kube-system/cilium/release.yaml", ciliumReleaseFile);
  lab.write(
    "apps/kube-system/cilium/values.yaml",
    "{ kubeProxyReplacement: true, k8sServiceHost: localhost, k8sServicePort: 7445 }",
  );
  execaSync("tar", ["-czf", lab.path("charts/cilium-1.0.0.tgz"), "-C", "lab/charts", "cilium"]);
  await lab.configure({ chartMirror: lab.path("charts") });
  const read = (object: string, path: string) =>
    lab.kubectl("get", object, "--namespace=tools", `--output=jsonpath={${path}}`);

  await step("namespaces, Secrets, CRDs, releases and custom resources are created", async () => {
    await lab.up();
    await lab.writeCredentials();
    expect(await read("namespace/tools", ".metadata.labels.team")).toBe("a");
    // The lab replaces the op:// reference with a long random value.
    expect(atob(await read("secret/git-key", ".data.a"))).toMatch(/^[^:]{40,}\n$/);
    expect(await read("probe/one", ".label")).toBe("v1.0.0");
    expect(await read("rules,alarms,silences", ".items[*].kind")).toBe("Rule");
    expect(await lab.run("helm", "list", "--short", "--namespace=flux")).toBe("watched");
  });

  await step("Helm 4 does not stop Flux from removing a field of the first install", async () => {
    expect(await lab.run("helm", "version", "--short")).toMatch(/^v4\./);
    // A manager with the operation Apply would still own its fields after Flux's takeover.
    const operations = ".metadata.managedFields[?(@.manager=='helm')].operation";
    expect(await read("probe/one", operations)).toBe("Update");
  });

  await step("Flux can remove a field from an object that phoebe created", async () => {
    lab.write("git.yaml", "{ apiVersion: v1, kind: Namespace, metadata: { name: tools } }");
    const asFlux = ["--server-side", "--field-manager=kustomize-controller"];
    await lab.kubectl("apply", "--filename", lab.path("git.yaml"), ...asFlux);
    expect(await read("namespace/tools", ".metadata.labels.team")).toBe("");
    const owners = ".metadata.managedFields[?(@.operation=='Apply')].manager";
    expect(await read("crd/alarms.example.org", owners)).toBe("helm-controller");
  });

  await step("the API server does not let that apply overwrite an object", async () => {
    const metadata = { name: "tools", resourceVersion: "1", labels: { team: "c" } };
    lab.write("late.yaml", JSON.stringify({ apiVersion: "v1", kind: "Namespace", metadata }));
    const apply = lab.kubectl("apply", "--server-side", "--filename", lab.path("late.yaml"));
    await expect(apply).rejects.toThrow("the object has been modified");
  });

  await step("a version bump in a HelmRelease changes nothing, and needs no chart", async () => {
    lab.write("flux/tools/watched.yaml", watchedHelmRelease("2.0.0"));
    await lab.expectNoChanges();
  });

  await step("only what is missing is created again, from the current files", async () => {
    packChart(lab, "watched-2.0.0", charts["watched-1.0.0"]);
    lab.write("apps/tools/kettle/release.yaml", kettleReleaseFile("2.0.0"));
    await lab.kubectl("delete", "secrets", "--namespace=flux", "--selector=owner=helm");
    await lab.kubectl("delete", "crd/probes.example.org");
    await lab.kubectl("label", "namespace/tools", "team=b", "--overwrite");
    await lab.up();
    expect(await read("probe/one", ".label")).toBe("v2.0.0");
    expect(await read("namespace/tools", ".metadata.labels.team")).toBe("b");
  });

  await step("the managed release's crds/ were upgraded before its objects", async () => {
    expect(await read("kettle/one", ".whistle")).toBe("true");
  });

  await step("Helm can install the chart whose CRDs already exist", async () => {
    const chart = lab.path("charts/watcher-1.0.0.tgz");
    // Flux's helm-controller also applies server-side, and always forces conflicts.
    const flags = ["--namespace=tools", "--set=alarms=true", "--force-conflicts"];
    await lab.run("helm", "install", "watcher", chart, ...flags);
  });
});

test("a Flux that has never synced is reported and corrected", correctFluxSync);

test.each(layouts)("a repository that uses %s is imported, and rebuilds its cluster", (_, layout) =>
  importAndRebuild(layout),
);

test("kustomize builds the same objects from phoebe's copy as from the original files", () => {
  const folder = project({
    "app/kustomization.yaml": `
      resources: [../base]
      components: [../component]
      patches: [{ path: ../shared/patch.yaml }]
      transformers: [../shared/suffix.yaml]`,
    "base/kustomization.yaml": `
      configMapGenerator:
        - { name: a, files: [../shared/a.env, b=../shared/a.env], envs: [../shared/a.env] }`,
    "component/kustomization.yaml": `
      { kind: Component, secretGenerator: [{ name: a, literals: ["a=\\N😀"] }] }`,
    "shared/a.env": "A=1\n",
    "shared/patch.yaml":
      "{ apiVersion: v1, kind: ConfigMap, metadata: { name: a }, data: { c: d } }",
    "shared/suffix.yaml": `
      apiVersion: builtin
      kind: SuffixTransformer
      metadata: { name: a }
      suffix: -b
      fieldSpecs: [{ path: metadata/name }]`,
  });
  const app = join(folder, "app");
  const { stdout } = execaSync`kubectl kustomize --load-restrictor=LoadRestrictionsNone ${app}`;
  const expected = parseDocuments("kubectl", `${stdout}\n`, { kubernetes: true });
  expect(expected).toHaveLength(2);
  expect(buildManifests(folder, app).objects.map(({ content }) => content)).toEqual(
    expected.map(({ content }) => content),
  );
});
