/**
 * Tests reading the Flux HelmRelease that phoebe's release.yaml points to. By default, the
 * repository has the HelmRelease tools/greeter in the folder `app`, and its OCIRepository, with the
 * tag 1.2.3, in apps/tools/sources.yaml. `variable("A")` returns `${A}`. The repository has no Flux
 * Kustomization: kustomizations.test.ts covers those.
 */

import { expect, test } from "vitest";
import {
  app,
  type Files,
  helmRelease,
  manifest,
  source,
  variable,
} from "../../../../unit/config/apps/flux/fixtures.ts";
import {
  helmReleasePath,
  kustomizationPath,
  read,
  readRelease,
  releaseFilePath,
  withSource,
  withSpec,
} from "../../../../unit/config/apps/flux/helm-release.fixtures.ts";

const fromConfigMap = (name: string, more = {}) => ({ kind: "ConfigMap", name, ...more });
const configMap = (name: string, data: object) => manifest("ConfigMap", { name }, { data });
const generator = `resources: [helmrelease.yaml]
generatorOptions: { disableNameSuffixHash: true }
configMapGenerator: [{ name: first, files: [values.yaml=helm/v.yaml] }]`;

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
  ["a version range", withSource({ ref: { semver: "1.x" } }), /sources.yaml:8.*\n.*exact version/],
  [
    "a missing source",
    { "apps/tools/sources.yaml": undefined },
    /yaml:6.*\n.*not among the objects/,
  ],
  ["two sources", { "apps/tools/b.yaml": source({ ref: { tag: "2.0.0" } }) }, /matches both/],
  [
    "a release name that differs from release.yaml's folder",
    withSpec({ targetNamespace: "tools" }),
    /tools\/tools-greeter/,
  ],
  [
    "a namespace that differs from release.yaml's folder",
    { [kustomizationPath]: "{ namespace: web, resources: [helmrelease.yaml] }" },
    /web\/greeter/,
  ],
  ["values from a Secret", withSpec({ valuesFrom: [{ kind: "Secret", name: "a" }] }), /Secret a/],
  ["a missing ConfigMap", withSpec({ valuesFrom: [fromConfigMap("a")] }), /ConfigMap tools\/a is/],
  ["encrypted values", withSpec({ values: { a: "ENC[AES256_GCM,data:a]" } }), /encrypted/],
  [
    "an unknown install option",
    withSpec({ install: { crds: variable("C") } }),
    /yaml:10: .*has no value/,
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
