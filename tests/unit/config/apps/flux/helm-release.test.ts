/**
 * Tests reading the Flux HelmRelease that phoebe's release.yaml points to. By default, the
 * repository has the HelmRelease tools/greeter in the folder `app`, and its OCIRepository, with the
 * tag 1.2.3, in apps/tools/sources.yaml. `variable("A")` returns `${A}`.
 */
import { describe, expect, test } from "vitest";
import { stringify } from "yaml";
import { readApps } from "../../../../../lib/config/apps/read.ts";
import {
  app,
  type Files,
  fluxKustomization,
  fluxProject,
  helmRelease,
  source,
  variable,
} from "./fixtures.ts";

const helmReleasePath = `${app}/helmrelease.yaml`;
const kustomizationPath = `${app}/kustomization.yaml`;
const fluxKustomizationPath = "apps/tools/greeter/ks.yaml";
const releaseFilePath = "talos/apps/tools/greeter/release.yaml";
const releaseFileText = `helmRelease: ../${helmReleasePath}\n`;

const read = (files: Files) =>
  readApps(fluxProject({ [releaseFilePath]: releaseFileText, ...files }), "apps");
const readRelease = (files: Files) => read(files).releases[0];
const withSpec = (spec: object) => ({ [helmReleasePath]: helmRelease(spec) });
const withSource = (spec: object) => ({ "apps/tools/sources.yaml": source(spec) });
const fromConfigMap = (name: string, more = {}) => ({ kind: "ConfigMap", name, ...more });
const configMap = (name: string, data: object, kind = "ConfigMap") =>
  stringify({ kind, metadata: { name }, data });
const generator = `resources: [helmrelease.yaml]
configMapGenerator: [{ name: first, files: [values.yaml=helm/v.yaml] }]`;

test("the chart comes from an OCIRepository in another folder", () => {
  expect(readRelease(withSpec({ timeout: "1m30s", install: { crds: "Skip" } }))).toMatchObject({
    namespace: "tools",
    name: "greeter",
    repository: "oci://registry.example/charts",
    chart: "greeter",
    version: "1.2.3",
    lifecycle: "bootstrap",
    timeout: 90,
    options: { skipCrds: true },
  });
});

test("the chart comes from a HelmRepository", () => {
  const sourceRef = { kind: "HelmRepository", name: "greeter" };
  const chart = { spec: { chart: "hello", version: "2.0.0", sourceRef } };
  const release = readRelease({
    ...withSpec({ chartRef: undefined, chart }),
    "repositories/a.yaml": source({ url: "https://a.example/" }, "HelmRepository"),
  });
  expect(release).toMatchObject({
    repository: "https://a.example",
    chart: "hello",
    version: "2.0.0",
  });
});

test("an OCI digest is not mistaken for the archive's digest", () => {
  const release = readRelease(withSource({ ref: { tag: "1.2.3_a", digest: "sha256:1" } }));
  expect(release).toMatchObject({ version: "1.2.3+a", manifestDigest: "sha256:1" });
  expect(release?.digest).toBeUndefined();
});

test("a closer source in another namespace is not used", () => {
  const release = readRelease({
    [`${app}/other/source.yaml`]: source({ ref: { tag: "9.9.9" } }),
    [`${app}/other/kustomization.yaml`]: "{ namespace: other, resources: [source.yaml] }",
  });
  expect(release?.version).toBe("1.2.3");
});

test("a closer source that its kustomization does not list is not used", () => {
  const release = readRelease({
    [`${app}/old.yaml`]: source({ ref: { tag: "0.0.1" } }),
    [kustomizationPath]: "resources: [helmrelease.yaml]",
  });
  expect(release?.version).toBe("1.2.3");
});

test("valuesFrom entries merge in order, then values", () => {
  const valuesFrom = [fromConfigMap("first"), fromConfigMap("second", { valuesKey: "k" })];
  const release = readRelease({
    [helmReleasePath]: `${helmRelease({ valuesFrom })}  values: { map: { c: *name } }`.replace(
      "name:",
      "name: &name",
    ),
    [kustomizationPath]: generator,
    [`${app}/helm/v.yaml`]: "{ map: { a: 1, b: 1, c: 1 }, list: [1, 1] }",
    "apps/tools/second.yaml": configMap("second", { k: "{ map: { b: 2, c: 2 }, list: [2] }" }),
  });
  expect(release?.values).toEqual({ map: { a: 1, b: 2, c: "greeter" }, list: [2] });
});

test("with targetNamespace, Helm's history is stored in the HelmRelease's namespace", () => {
  const spec = { targetNamespace: "tools", releaseName: "greeter" };
  const apps = read({ [helmReleasePath]: helmRelease(spec, { namespace: "flux" }) });
  expect(apps.releases).toMatchObject([{ namespace: "tools", storageNamespace: "flux" }]);
  expect(apps.namespaces.map(({ name }) => name)).toEqual(["tools", "flux"]);
});

describe("a post-build variable", () => {
  const defaulted = variable("A:=1");
  const readValue = (value: string, files: Files = {}) =>
    readRelease({ ...withSpec({ values: { value } }), ...files })?.values.value;
  const substituting = (A: string) => fluxKustomization({ postBuild: { substitute: { A } } });
  const substitutingFrom = (kind: string) => ({
    postBuild: { substituteFrom: [{ kind, name: "vars" }] },
  });

  test.each<[string, Files, unknown]>([
    ["its default, with YAML's type", {}, 1],
    ["postBuild.substitute", { [fluxKustomizationPath]: substituting("2") }, 2],
    [
      "release.yaml first",
      {
        [fluxKustomizationPath]: substituting("2"),
        [releaseFilePath]: `${releaseFileText}substitute: { A: b }`,
      },
      "b",
    ],
    [
      "no value if Flux does not substitute",
      { [fluxKustomizationPath]: fluxKustomization() },
      defaulted,
    ],
  ])("takes %s", (_, files, expected) => {
    expect(readValue(defaulted, files)).toBe(expected);
  });

  test("comes from a ConfigMap that a parent Kustomization patches in", () => {
    const target = { kind: "Kustomization", labelSelector: "disabled notin (true)" };
    const patches = [{ target, patch: stringify({ spec: substitutingFrom("ConfigMap") }) }];
    const files = {
      [kustomizationPath]: "resources: [helmrelease.yaml]",
      [fluxKustomizationPath]: fluxKustomization(),
      "apps/tools/kustomization.yaml": "resources: [greeter/ks.yaml]",
      "flux/apps.yaml": fluxKustomization({ path: "./apps", patches }),
      "flux/vars.yaml": configMap("vars", { A: "3" }),
    };
    expect(readValue(defaulted, files)).toBe(3);
  });

  test("that differs between clusters needs the cluster's folder", () => {
    const files = {
      "clusters/a/ks.yaml": substituting("2"),
      "clusters/b/ks.yaml": substituting("3"),
    };
    expect(() => readValue(defaulted, files)).toThrow("has different values");
    const selected = { ...files, "talos/apps/flux.yaml": "cluster: ../clusters/b" };
    expect(readValue(defaulted, selected)).toBe(3);
  });

  test("from a Secret is refused even if it has a default", () => {
    const files = {
      [fluxKustomizationPath]: fluxKustomization(substitutingFrom("Secret")),
      "flux/vars.yaml": configMap("vars", { A: "x" }, "Secret"),
    };
    expect(() => readValue(defaulted, files)).toThrow("comes from the Secret vars");
  });

  test("that a Kustomization passes on comes from its parent, or is refused", () => {
    const files = { "flux/apps/ks.yaml": substituting(variable("B")) };
    expect(() => readValue(defaulted, files)).toThrow("depends on another variable");
    const parent = fluxKustomization({ path: "flux/apps", postBuild: { substitute: { B: "4" } } });
    expect(readValue(defaulted, { ...files, "flux/root.yaml": parent })).toBe(4);
  });

  const patchedBy = (patch: unknown, target: object = {}) =>
    stringify({
      resources: ["greeter/ks.yaml", "vars.yaml"],
      patches: [{ target: { kind: "Kustomization", ...target }, patch: stringify(patch) }],
    });
  const parent = "apps/tools/kustomization.yaml";
  const withVariables = {
    [fluxKustomizationPath]: fluxKustomization(substitutingFrom("ConfigMap")),
    "apps/tools/vars.yaml": configMap("vars", { A: "3" }),
    "apps/tools/other.yaml": configMap("other", { B: "4" }),
  };
  const otherSource = { spec: { postBuild: { substituteFrom: [fromConfigMap("other")] } } };

  test.each<[string, Files, unknown]>([
    ["a patch that replaces substituteFrom", { [parent]: patchedBy(otherSource) }, 1],
    ["a line break", { [fluxKustomizationPath]: substituting("a\nb") }, "ab"],
    [
      "an empty postBuild",
      { [fluxKustomizationPath]: fluxKustomization({ postBuild: {} }) },
      defaulted,
    ],
    ...["labelSelector", "annotationSelector"].map((key): [string, Files, unknown] => [
      `a ${key} that does not match`,
      { [parent]: patchedBy({ spec: { postBuild: { substitute: { A: "5" } } } }, { [key]: "a" }) },
      3,
    ]),
  ])("gets the same value as in Flux with %s", (_, files, expected) => {
    expect(readValue(defaulted, { ...withVariables, ...files })).toBe(expected);
  });

  test.each<[string, Files]>([
    [
      "patched in its ConfigMap",
      { [parent]: patchedBy({ data: { A: "4" } }, { kind: "ConfigMap" }) },
    ],
    ["removed by a patch", { [parent]: patchedBy([{ op: "remove", path: "/spec/postBuild" }]) }],
    [
      "overridden by a generator",
      {
        "main/kustomization.yaml":
          "configMapGenerator: [{ name: vars, behavior: merge, literals: [A=4] }]",
      },
    ],
  ])("that is %s is refused", (_, files) => {
    expect(() => readValue(defaulted, { ...withVariables, ...files })).toThrow("may be changed by");
  });

  test("escape ($$) is unescaped only if Flux substitutes variables", () => {
    expect(readValue("pa$$word")).toBe("pa$$word");
    expect(readValue("pa$$word", withVariables)).toBe("pa$word");
  });

  test("can be escaped", () => {
    expect(readValue(`$${variable("A")}`)).toBe(variable("A"));
  });

  test("may be unknown if only CRDs are installed", () => {
    const files = { [releaseFilePath]: `${releaseFileText}lifecycle: crds` };
    expect(readValue(variable("A"), files)).toBe(variable("A"));
  });
});

const patching = (patch: string) =>
  stringify({
    resources: ["helmrelease.yaml"],
    patches: [{ target: { kind: "HelmRelease" }, patch }],
  });

test("a patch that leaves the chart and values alone is accepted", () => {
  expect(read({ [kustomizationPath]: patching("spec: { interval: 1h }") }).releases).toHaveLength(
    1,
  );
});

test.each<[string, Files, RegExp]>([
  ["an unset variable", withSpec({ values: { a: variable("A") } }), /yaml:10: .*substitute: \{ A:/],
  [
    "an unset variable in a values file",
    {
      ...withSpec({ valuesFrom: [fromConfigMap("first")] }),
      [kustomizationPath]: generator,
      [`${app}/helm/v.yaml`]: `---\n# ${variable("COMMENT")}\na: ${variable("A")}`,
    },
    /one problem\n.*v.yaml:3/,
  ],
  ["a string function", withSpec({ values: { a: variable("A/b/c") } }), /is not supported/],
  ["a version range", withSource({ ref: { semver: "1.x" } }), /sources.yaml:7.*\n.*exact version/],
  ["a missing source", { "apps/tools/sources.yaml": undefined }, /yaml:6.*\n.*not in the repo/],
  ["two sources", { "apps/tools/b.yaml": source({ ref: { tag: "2.0.0" } }) }, /matches both/],
  [
    "a release name that differs from release.yaml's folder",
    withSpec({ targetNamespace: "tools" }),
    /tools\/tools-greeter/,
  ],
  [
    "a namespace that differs from release.yaml's folder",
    { [fluxKustomizationPath]: fluxKustomization({ targetNamespace: "web" }) },
    /web\/greeter/,
  ],
  ["values from a Secret", withSpec({ valuesFrom: [{ kind: "Secret", name: "a" }] }), /Secret a/],
  ["a missing ConfigMap", withSpec({ valuesFrom: [fromConfigMap("a")] }), /ConfigMap a is not/],
  ["encrypted values", withSpec({ values: { a: "ENC[AES256_GCM,data:a]" } }), /encrypted/],
  ["a merge patch", { [kustomizationPath]: patching("spec: { values: {} }") }, /tion.yaml:3/],
  [
    "a JSON patch",
    { [kustomizationPath]: patching("- { op: remove, path: /spec/values/a }") },
    /changes/,
  ],
  [
    "a patch in a component",
    {
      [fluxKustomizationPath]: fluxKustomization({ components: ["../shared"] }),
      "apps/tools/greeter/shared/kustomization.yaml": patching("spec: { values: {} }"),
    },
    /shared\/kustomization.yaml:3/,
  ],
  ...[
    "- { op: replace, path: /metadata/name, value: other }",
    "- { op: add, path: /metadata/namespace, value: other }",
    "- { op: move, from: /spec/values/a, path: /spec/test }",
  ].map((patch): [string, Files, RegExp] => [
    patch,
    { [kustomizationPath]: patching(patch) },
    /changes/,
  ]),
  [
    "a transformer",
    { [kustomizationPath]: "{ resources: [helmrelease.yaml], transformers: [a.yaml] }" },
    /transformers/,
  ],
  [
    "an image override",
    {
      ...withSpec({ values: { initContainers: [{ image: "busybox:1" }] } }),
      [fluxKustomizationPath]: fluxKustomization({ images: [{ name: "busybox", newTag: "2" }] }),
    },
    /spec.images/,
  ],
  [
    "a patch that selects a label which kustomize adds",
    {
      [kustomizationPath]: "{ resources: [helmrelease.yaml], labels: [{ pairs: { a: b } }] }",
      [fluxKustomizationPath]: fluxKustomization({
        patches: [{ target: { labelSelector: "a=b" }, patch: "spec: { values: {} }" }],
      }),
    },
    /changes/,
  ],
  [
    "a patched targetNamespace",
    {
      [fluxKustomizationPath]: fluxKustomization(),
      "apps/tools/kustomization.yaml": stringify({
        resources: ["greeter/ks.yaml"],
        patches: [{ target: { name: "sync" }, patch: "spec: { targetNamespace: web }" }],
      }),
    },
    /changes/,
  ],
  [
    "a values.yaml beside release.yaml",
    { "talos/apps/tools/greeter/values.yaml": "a: 1" },
    /is not used/,
  ],
  ["a folder as helmRelease", { [releaseFilePath]: `helmRelease: ../${app}` }, /is not a file/],
  ["a path outside git", { [releaseFilePath]: "helmRelease: ../../a.yaml" }, /outside the git/],
])("%s is refused", (_, files, message) => {
  expect(() => read(files)).toThrow(message);
});

test.each<[string, Files]>([
  ["does not run postRenderers", withSpec({ postRenderers: [{}] })],
  ["does not verify the chart's signature", withSource({ verify: { provider: "cosign" } })],
  ["Flux syncs this project's folder", { "flux/sync.yaml": fluxKustomization({ path: "./" }) }],
])("a warning says: %s", (message, files) => {
  expect(read(files).warnings).toEqual([expect.stringContaining(message)]);
});
