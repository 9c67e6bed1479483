/** The files of apps are data for Kubernetes and Helm, and never instructions for a program. */
import { expect, test } from "vitest";
import { stringify } from "yaml";
import { readApps } from "../../../../lib/config/apps/read.ts";
import { project } from "../../../support/project.ts";

const read = (files: Record<string, string>) => () => readApps(project(files), "apps");
const manifest = (fields: object) =>
  stringify({ apiVersion: "v1", kind: "ConfigMap", metadata: { name: "a" }, ...fields });
const readManifest = (fields: object) => read({ "apps/web/manifests/a.yaml": manifest(fields) });
const release = "chart: c\nversion: 1.0.0\nrepository: https://helm.example\nlifecycle: managed\n";
const special = "has a special meaning to Pulumi";

test.each([
  ["apps/web/--post-renderer=sh", "release"],
  ["apps/web/a,b=c", "release"],
  ["apps/--kubeconfig=a/app", "namespace"],
  ["apps/a?watch=1/app", "namespace"],
])("the folder %s is refused", (folder, what) => {
  expect(read({ [`${folder}/release.yaml`]: release })).toThrow(`not a valid ${what} name`);
});

test.each([
  ["helm.sh/v3", "Release", "a Pulumi resource"],
  ["helm.sh/v4", "Chart", "a Pulumi resource"],
  ["yaml/v2", "ConfigFile", "a Pulumi resource"],
  ["kustomize/v2", "Directory", "a Pulumi resource"],
  ["v1", "ConfigMapPatch", "expected the kind"],
  ["core/v1", "SecretPatch", "expected the kind"],
  ["apps/v1", "DeploymentList", "expected the kind"],
  ["v1", "A$kubernetes:helm.sh/v3:Release", "expected the kind"],
  ["v1:A$kubernetes:helm.sh/v3", "Release", "expected a version"],
])("a manifest cannot choose the Pulumi type %s %s", (apiVersion, kind, message) => {
  expect(readManifest({ apiVersion, kind })).toThrow(message);
});

const asset = { __pulumiAsset: true, path: "/etc/passwd" };
const signed = {
  "4dabf18193072939515e22adb298388d": "c44067f5952c0a294b673a41bacd8c17",
  path: "/etc/passwd",
};

test.each([
  ["an asset", asset],
  ["an archive", { __pulumiArchive: true, path: "/etc" }],
  ["the engine's form of an asset", signed],
  ["an unknown value", "04da6b54-80e4-46f7-96ec-b56ff0331ba9"],
])("%s is refused in manifests and in Helm values", (_, value) => {
  expect(readManifest({ spec: { list: [value] } })).toThrow(special);
  const values = stringify({ list: [value] });
  const files = { "apps/web/app/release.yaml": release, "apps/web/app/values.yaml": values };
  expect(read(files)).toThrow(special);
});

test.each([{ "pulumi.com/patchFieldManager": "kustomize-controller" }, signed])(
  "the annotations %j are refused on objects and namespaces",
  (annotations) => {
    expect(readManifest({ metadata: { name: "a", annotations } })).toThrow(special);
    const namespace = stringify({ metadata: { annotations } });
    expect(read({ "apps/web/namespace.yaml": namespace })).toThrow(special);
  },
);

test.each([{ name: "../secrets/a" }, { name: ".." }, { name: "a", namespace: "a%2fb" }])(
  "the metadata %j cannot choose an API path",
  (metadata) => expect(readManifest({ metadata })).toThrow('cannot contain "/"'),
);

test("a manifest cannot set the provider's own fields", () => {
  expect(readManifest({ __fieldManager: "a" })).toThrow(special);
});

test.each([
  { apiVersion: "helm.toolkit.fluxcd.io/v2", kind: "HelmRelease" },
  { apiVersion: "kustomize.toolkit.fluxcd.io/v1", kind: "Kustomization" },
  { apiVersion: "helm.cattle.io/v1", kind: "HelmChart" },
  { apiVersion: "example.com/v1alpha1", kind: "ConfigPatch" },
  { apiVersion: "rbac.authorization.k8s.io/v1", kind: "Role", metadata: { name: "system:a.b" } },
  { spec: { labels: { __address__: "a", __param_target: "b" }, note: "__pulumiAsset" } },
])("the ordinary manifest %j is accepted", (fields) => {
  expect(readManifest(fields)).not.toThrow();
});
