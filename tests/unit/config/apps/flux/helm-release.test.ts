/**
 * Tests reading the Flux HelmRelease that phoebe's release.yaml points to. By default, the
 * repository has the HelmRelease tools/greeter in the folder `app`, and its OCIRepository, with the
 * tag 1.2.3, in apps/tools/sources.yaml. `variable("A")` returns `${A}`. The repository has no Flux
 * Kustomization: kustomizations.test.ts covers those.
 */

import { describe, expect, test } from "vitest";
import { app, type Files, helmRelease, source, variable } from "./fixtures.ts";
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
  ["does not verify the chart's signature", withSource({ verify: { provider: "cosign" } })],
])("a warning says: %s", (message, files) => {
  expect(read(files).warnings).toEqual([expect.stringContaining(message)]);
});
