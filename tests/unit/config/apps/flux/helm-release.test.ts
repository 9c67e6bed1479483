/**
 * Tests reading the Flux HelmRelease that phoebe's release.yaml points to. By default, the
 * repository has the HelmRelease tools/greeter in the folder `app`, and its OCIRepository, with the
 * tag 1.2.3, in apps/tools/sources.yaml. `variable("A")` returns `${A}`. The repository has no Flux
 * Kustomization: kustomizations.test.ts covers those.
 */

import { describe, expect, test } from "vitest";
import { app, type Files, helmRelease, ociChart, source, variable } from "./fixtures.ts";
import {
  helmReleasePath,
  kustomizationPath,
  read,
  readRelease,
  releaseFilePath,
  releaseFileText,
  withSource,
  withSpec,
} from "./helm-release.fixtures.ts";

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

const inline = (spec: object = {}, kind = "OCIRepository") =>
  withSpec({ chartRef: undefined, chart: { kind, spec: { ...ociChart, ...spec } } });

test("the chart comes from an OCIRepository inside the HelmRelease", () => {
  expect(readRelease(inline({ ref: { tag: "2.0.0", digest: "sha256:1" } }))).toMatchObject({
    repository: "oci://registry.example/charts",
    chart: "greeter",
    version: "2.0.0",
    manifestDigest: "sha256:1",
  });
});

test("an error in an inline chart names the HelmRelease's own field", () => {
  expect(() => read(inline({ ref: { semver: "2.x" } }))).toThrow("spec.chart.spec.ref.semver: ");
});

test.each<[string, Files]>([
  ["spec.chart.kind", inline({}, "FutureRepository")],
  ["spec.chart.spec.mirror", inline({ mirror: "a" })],
  ["spec.chartRef.kind", withSpec({ chartRef: { kind: "FutureRepository", name: "greeter" } })],
  ["spec.chartRef.tag", withSpec({ chartRef: { kind: "OCIRepository", name: "greeter", tag: 1 } })],
  ["spec.ref.channel", withSource({ ref: { tag: "1.2.3", channel: "stable" } })],
  ["spec", withSpec({ chartRef: undefined, chartFrom: {} })],
])("something unknown in %s says that phoebe is too old, and advises no edit", (field, files) => {
  expect(() => read(files)).toThrow(new RegExp(`${field}: .*too old: update phoebe$`));
});

test("a todo beside helmRelease does not keep the release from being read", () => {
  const apps = read({ [releaseFilePath]: `${releaseFileText}todo: use HelmRepository` });
  expect(apps).toMatchObject({ releases: [{ name: "greeter" }], warnings: [] });
});

test.each([
  ["value: --sops-age-secret=sops-age", false],
  ['args: ["--default-tls-secret=network/wildcard"]', false],
  ["substituteFrom:\n- kind: Secret\n  name: settings", false],
  ["value: --client-secret=correct-horse", true],
  ["value: --sops-age-secret=c2VjcmV0IGtleQ==", true],
  ["value: --sops-age-secret=sops-age --token=abc", true],
  ["- value:\n    kind: Secret\n    stringData: { a: b }", true],
])("a patch with %j looks like a secret: %s", (patch, isSecret) => {
  const { warnings } = read(withSpec({ values: { patches: [{ patch }] } }));
  expect(warnings.join().includes("looks like a secret")).toBe(isSecret);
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

test("a source that the release's kustomization lists is preferred", () => {
  const release = readRelease({
    [`${app}/source.yaml`]: source({ ref: { tag: "2.0.0" } }),
    [kustomizationPath]: "resources: [helmrelease.yaml, source.yaml]",
  });
  expect(release?.version).toBe("2.0.0");
});

test.each([
  [{ storageNamespace: "../a" }, "not a valid namespace name"],
  [{ values: { a: { __pulumiAsset: true, path: "/etc/passwd" } } }, "special meaning to Pulumi"],
])("a HelmRelease with %j is refused", (spec, message) => {
  expect(() => read({ [helmReleasePath]: helmRelease(spec) })).toThrow(message);
});

test("with targetNamespace, Helm's history is stored in the HelmRelease's namespace", () => {
  const spec = { targetNamespace: "tools", releaseName: "greeter" };
  const apps = read({ [helmReleasePath]: helmRelease(spec, { namespace: "flux" }) });
  expect(apps.releases).toMatchObject([{ namespace: "tools", storageNamespace: "flux" }]);
  expect(apps.namespaces.map(({ name }) => name)).toEqual(["tools", "flux"]);
});

test("values in release.yaml overlay the HelmRelease's, and null removes a key", () => {
  const release = readRelease({
    ...withSpec({ values: { map: { a: 1, b: 1, c: { d: 1 } }, list: [1, 1] } }),
    [releaseFilePath]: `${releaseFileText}values: { map: { b: 2, c: null }, list: [2] }`,
  });
  expect(release?.values).toEqual({ map: { a: 1, b: 2 }, list: [2] });
});

describe("a post-build variable", () => {
  const readValue = (value: string, files: Files = {}) =>
    readRelease({ ...withSpec({ values: { value } }), ...files })?.values.value;

  test.each([
    [variable("A:=1"), 1],
    ["pa$$word", "pa$$word"],
    [`$${variable("A")}`, variable("A")],
  ])("in %s gives %j", (value, expected) => {
    expect(readValue(value)).toBe(expected);
  });

  test("may be unknown if only CRDs are installed", () => {
    const files = { [releaseFilePath]: `${releaseFileText}lifecycle: crds` };
    expect(readValue(variable("A"), files)).toBe(variable("A"));
  });
});

test.each<[string, Files]>([
  ["does not run postRenderers", withSpec({ postRenderers: [{}] })],
  ["does not verify the chart's signature", inline({ verify: { provider: "cosign" } })],
  ["does not verify the chart's signature", withSource({ verify: { provider: "cosign" } })],
])("a warning says: %s", (message, files) => {
  expect(read(files).warnings).toEqual([expect.stringContaining(message)]);
});
