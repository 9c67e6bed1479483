/** Every project that `project` creates includes the CNI release `kube-system/cilium`. */
import { describe, expect, test } from "vitest";
import { fillManifests } from "../../../../lib/config/apps/manifests.ts";
import { readApps } from "../../../../lib/config/apps/read.ts";
import { project } from "../../../support/project.ts";

const release = (more = "") =>
  `chart: c\nversion: 1.0.0\nrepository: https://helm.example\nlifecycle: managed\n${more}`;
const object = (kind: string, more = "") =>
  `apiVersion: v1\nkind: ${kind}\nmetadata: { name: x }\n${more}`;

test("releases are sorted by their dependencies, with the CNI first", () => {
  const root = project({
    "apps/a/first/release.yaml": release("after: [z/last]\n"),
    "apps/z/last/release.yaml": release(),
  });
  expect(readApps(root, "apps").releases.map(({ name }) => name)).toEqual([
    "cilium",
    "last",
    "first",
  ]);
});

test("objects default to their folder's namespace unless they are cluster-scoped", () => {
  const root = project({
    "apps/web/manifests/a.yaml": `${object("ConfigMap")}---\n${object("PersistentVolume")}`,
    "apps/web/manifests/b.yaml":
      "apiVersion: notification.toolkit.fluxcd.io/v1\nkind: Provider\nmetadata: { name: x }\n",
    "apps/web/manifests/c.yaml":
      "apiVersion: cluster.x-k8s.io/v1beta1\nkind: Cluster\nmetadata: { name: x }\n",
    "apps/web/manifests/d.yaml":
      "apiVersion: cert-manager.io/v1\nkind: Certificate\nmetadata: { name: x, namespace: shop }\n",
    "apps/web/manifests/e.yaml":
      "apiVersion: rbac.authorization.k8s.io/v1\nkind: ClusterRole\nmetadata: { name: x }\n",
  });
  const objects = readApps(root, "apps").manifests.flatMap((folder) => folder.objects);
  expect(objects.map(({ kind, metadata }) => [kind, metadata.namespace])).toEqual([
    ["ConfigMap", "web"],
    ["PersistentVolume", undefined],
    ["Provider", "web"],
    ["Cluster", "web"],
    ["Certificate", "shop"],
    ["ClusterRole", undefined],
  ]);
});

test("manifests and values are read as kubectl and Helm read them", () => {
  const root = project({
    "apps/web/manifests/a.yaml": object(
      "Pod",
      "spec: { hostNetwork: no, volumes: [{ name: key, secret: { defaultMode: 0400 } }] }\n",
    ),
    "apps/kube-system/cilium/values.yaml": "telemetry: off\nmode: 0400\n",
  });
  const { manifests, releases } = readApps(root, "apps");
  expect(manifests[0]?.objects[0]?.spec).toEqual({
    hostNetwork: false,
    volumes: [{ name: "key", secret: { defaultMode: 256 } }],
  });
  expect(releases[0]?.values).toEqual({ telemetry: false, mode: 256 });
});

test("a second apps folder can add manifests to a release in the first", () => {
  const root = project({ "more/kube-system/cilium/after/pool.yaml": object("Service") });
  expect(readApps(root, ["apps", "more"]).manifests).toMatchObject([
    { release: "kube-system/cilium", objects: [{ kind: "Service" }] },
  ]);
});

test("a stack may have no apps, but not a missing folder", () => {
  expect(readApps(project(), [])).toMatchObject({ releases: [], manifests: [], namespaces: [] });
  expect(() => readApps(project(), "app")).toThrow("Use [] to manage no apps");
});

describe("an error names the cause of", () => {
  test.each<[string, Record<string, string | undefined>, string]>([
    [
      "a misspelt release",
      { "apps/a/b/release.yaml": release("after: [kube-system/cillium]\n") },
      "did you mean kube-system/cilium?",
    ],
    ["a cycle", { "apps/a/b/release.yaml": release("after: [a/b]\n") }, "forms a cycle: a/b → a/b"],
    ["two CNIs", { "apps/a/b/release.yaml": release("cni: true\n") }, "a/b is already the CNI"],
    [
      "a version range",
      { "apps/a/b/release.yaml": release().replace("1.0.0", "1.x") },
      "expected one exact version",
    ],
    [
      "a duplicate object",
      {
        "apps/web/manifests/a.yaml": object("ConfigMap"),
        "apps/web/manifests/b.yaml": object("ConfigMap"),
      },
      "ConfigMap/web/x: is declared twice",
    ],
    [
      "a secret reference in values",
      { "apps/kube-system/cilium/values.yaml": "password: op://vault/item/field\n" },
      "secrets are not filled in here",
    ],
    [
      "a secret reference in a ConfigMap",
      { "apps/web/manifests/a.yaml": object("ConfigMap", "data: { a: op://vault/item/field }\n") },
      "only in data and stringData of a Secret",
    ],
    [
      "invalid YAML",
      { "apps/web/manifests/a.yaml": "a: [\n" },
      "apps/web/manifests/a.yaml: one problem\n  line 2: is not valid YAML",
    ],
  ])("%s", (_, files, message) => {
    expect(() => readApps(project(files), "apps")).toThrow(message);
  });
});

test("a 1Password reference in a Secret is replaced by its value", () => {
  const root = project({
    "apps/web/manifests/a.yaml": object(
      "Secret",
      "stringData: { a: op://vault/item/field, b: plain }\n",
    ),
  });
  const { manifests, references } = readApps(root, "apps");
  expect(references).toMatchObject([
    { reference: "op://vault/item/field", where: "apps/web/manifests/a.yaml:4: stringData.a" },
  ]);
  const [filled] = fillManifests(manifests, new Map([["op://vault/item/field", "secret"]]));
  expect(filled?.objects[0]?.stringData).toEqual({ a: "secret", b: "plain" });
});

test("a secret reference in a | block is resolved, and keeps its newline", () => {
  const secret = object("Secret", "stringData:\n  a: |\n    op://a/b/c\n");
  const { manifests, references } = readApps(
    project({ "apps/a/manifests/a.yaml": secret }),
    "apps",
  );
  const values = new Map(references.map(({ reference }) => [reference, "secret"]));
  expect(fillManifests(manifests, values)[0]?.objects[0]?.stringData).toEqual({ a: "secret\n" });
});

describe("a manifests/ folder accepts", () => {
  const item = '{ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "x" } }';

  test.each<[string, Record<string, string>, string]>([
    ["a List", { "a.yaml": `{ apiVersion: v1, kind: List, items: [${item}] }` }, "web"],
    ["JSON", { "a.json": item }, "web"],
    [
      "only the files that a kustomization lists",
      {
        "kustomization.yaml": "{ namespace: shop, resources: [a.yaml] } # not b.yaml",
        "a.yaml": item,
        "b.yaml": item,
      },
      "shop",
    ],
  ])("%s", (_, files, namespace) => {
    const entries = Object.entries(files).map(([name, text]) => [
      `apps/web/manifests/${name}`,
      text,
    ]);
    expect(readApps(project(Object.fromEntries(entries)), "apps").manifests).toMatchObject([
      { objects: [{ kind: "ConfigMap", metadata: { name: "x", namespace } }] },
    ]);
  });
});

test("only a release that Flux takes over can have a storageNamespace", () => {
  const text = release("storageNamespace: flux\n");
  const read = (file: string) => readApps(project({ "apps/web/app/release.yaml": file }), "apps");
  expect(() => read(text)).toThrow("is only for lifecycle: bootstrap or crds");

  const { releases, namespaces } = read(text.replace("managed", "bootstrap"));
  expect(releases.at(-1)).toMatchObject({ storageNamespace: "flux" });
  expect(namespaces.map(({ name }) => name)).toContain("flux");
});
