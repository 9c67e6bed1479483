/** An error in Flux's files leaves a part of the apps out, and the stack valid. */
import { expect, test } from "vitest";
import { readApps } from "../../../../lib/config/apps/read.ts";
import { type Files, fluxProject, manifest } from "./flux/fixtures.ts";
import { releaseFilePath, releaseFileText, withSource } from "./flux/helm-release.fixtures.ts";

const read = (files: Files) =>
  readApps(fluxProject({ [releaseFilePath]: releaseFileText, ...files }), "apps");
const chart = "chart: c\nversion: 1.0.0\nrepository: https://helm.example\n";
const movedValues = `${chart}valuesFiles: [../moved.yaml]\n`;

test.each<[string, Files, string]>([
  ["a version range", withSource({ ref: { semver: "1.x" } }), "sources.yaml"],
  ["a moved HelmRelease", { [releaseFilePath]: "helmRelease: ../moved.yaml" }, "moved.yaml"],
  ["moved values", { [releaseFilePath]: `${movedValues}lifecycle: bootstrap` }, "moved.yaml"],
  ["a moved cluster", { "talos/apps/flux.yaml": "cluster: ../moved" }, "moved"],
])("%s leaves the release out, with one warning", (_, files, cause) => {
  const { releases, unevaluated, warnings } = read(files);
  expect(releases).toEqual([]);
  expect(unevaluated.at(-1)).toMatchObject({ type: "release", release: { name: "greeter" } });
  expect(warnings).toEqual([expect.stringContaining(cause)]);
});

test("a release that follows such a release is still read", () => {
  const { releases } = read({
    [releaseFilePath]: "helmRelease: ../moved.yaml",
    "talos/apps/web/shop/release.yaml": `${chart}lifecycle: managed\nafter: [tools/greeter]`,
  });
  expect(releases).toMatchObject([{ name: "shop", after: [] }]);
});

test.each([
  ["objects before releases", "talos/apps/flux.yaml", ""],
  ["objects after release", releaseFilePath, releaseFileText],
])("a moved file among the %s leaves out only that file", (type, path, text) => {
  const apps = read({
    [path]: `${text}manifests: [../moved.yaml, ../kept.yaml]`,
    "kept.yaml": manifest("ConfigMap", { name: "kept" }),
  });
  expect(apps).toMatchObject({
    releases: [{ name: "greeter" }],
    manifests: [{ objects: [{ metadata: { name: "kept" } }] }],
    unevaluated: [{ type }],
  });
});

test.each([
  ["an unknown key in release.yaml", `${releaseFileText}cmi: true`, "cmi"],
  ["moved values of a managed release", `${movedValues}lifecycle: managed`, "moved.yaml"],
])("%s makes the stack invalid", (_, text, message) => {
  expect(() => read({ [releaseFilePath]: text })).toThrow(message);
});
