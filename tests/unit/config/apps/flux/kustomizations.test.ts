/**
 * Tests how Flux Kustomizations affect a HelmRelease's values. phoebe refuses a release if it
 * cannot tell what Flux would install. By default, `fluxKustomization` is named "sync" and applies
 * `app`, the HelmRelease's folder. `variable("A")` returns `${A}`.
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
  variable,
} from "./fixtures.ts";

const helmReleasePath = `${app}/helmrelease.yaml`;
const appKs = "flux/apps/ks.yaml";
const parentKs = "flux/root/ks.yaml";
// phoebe's release.yaml and its content, which points to the HelmRelease.
const releaseFilePath = "talos/apps/tools/greeter/release.yaml";
const releaseFileText = `helmRelease: ../${helmReleasePath}\n`;
const release = helmRelease({ values: { a: variable("A:=default") }, install: { crds: "Skip" } });

const read = (files: Files) =>
  readApps(
    fluxProject({ [releaseFilePath]: releaseFileText, [helmReleasePath]: release, ...files }),
    "apps",
  );
const readValue = (files: Files) => read(files).releases[0]?.values.a;
const manifest = (kind: string, name: string, rest: object) =>
  stringify({ kind, metadata: { name }, ...rest });
// These two build parts of a Flux Kustomization's spec.
const substituting = (substitute: object) => ({ postBuild: { substitute } });
const patching = (kind: string, patch: unknown, target = {}) => ({
  patches: [{ target: { kind, ...target }, patch: stringify(patch) }],
});
const withParent = (spec: object) => ({
  [parentKs]: fluxKustomization({ path: "flux/apps", ...spec }),
});
const secret = { kind: "Secret", name: "private" };
const valuesPatch = { spec: { values: { a: "patched" } } };

describe("a variable from substituteFrom", () => {
  const configMap = { kind: "ConfigMap", name: "vars" };
  const substitutingFrom = (substituteFrom: object[], substitute = {}) => ({
    [appKs]: fluxKustomization({ postBuild: { substituteFrom, substitute } }),
    "vars.yaml": manifest("ConfigMap", "vars", { data: { A: "public" } }),
  });
  const otherKeys = { "secret.yaml": manifest("Secret", "private", { data: { B: "b" } }) };
  const external = manifest("ExternalSecret", "a", { spec: { target: { name: "private" } } });
  const encrypted = manifest("ConfigMap", "vars", { data: { A: "ENC[AES256_GCM,data:a]" } });

  test.each<[string, Files]>([
    ["a later Secret is missing", {}],
    [
      "a later ConfigMap is missing",
      substitutingFrom([configMap, { ...configMap, name: "other" }]),
    ],
    ["an ExternalSecret fills a later Secret", { ...otherKeys, "external.yaml": external }],
    ["it is encrypted", { ...substitutingFrom([configMap]), "vars.yaml": encrypted }],
  ])("is refused if %s", (_, files) => {
    expect(() => read({ ...substitutingFrom([configMap, secret]), ...files })).toThrow(
      /helmrelease.yaml:10: .*(overridden|encrypted).*substitute: \{ A:/,
    );
  });

  test.each<[string, Files, string]>([
    ["the missing source is earlier", substitutingFrom([secret, configMap]), "public"],
    ["the later Secret has other keys", otherKeys, "public"],
    [
      "postBuild.substitute sets it",
      substitutingFrom([configMap, secret], { A: "inline" }),
      "inline",
    ],
    [
      "release.yaml sets it",
      { [releaseFilePath]: `${releaseFileText}substitute: { A: own }` },
      "own",
    ],
  ])("is known if %s", (_, files, expected) => {
    expect(readValue({ ...substitutingFrom([configMap, secret]), ...files })).toBe(expected);
  });

  test("gets its default with a warning if the only source is missing", () => {
    expect(read(substitutingFrom([secret]))).toMatchObject({
      releases: [{ values: { a: "default" } }],
      warnings: [expect.stringContaining("gets its default")],
    });
  });
});

describe("the namespace of a substituteFrom source", () => {
  const vars = (namespace: string, kind = "ConfigMap", data: object = { A: namespace }) =>
    stringify({ kind, metadata: { name: "vars", namespace }, data });
  const kustomizationIn = (namespace?: string, kind = "ConfigMap") =>
    fluxKustomization({ postBuild: { substituteFrom: [{ kind, name: "vars" }] } }, { namespace });
  const near = "flux/apps/vars.yaml";
  // The Kustomization is in the namespace "own". Each ConfigMap sets A to its namespace.
  const files = { [appKs]: kustomizationIn("own"), [near]: vars("other"), "far.yaml": vars("own") };
  const withKustomizeFile = (rest: object) => ({
    [appKs]: kustomizationIn("other"),
    "flux/apps/kustomization.yaml": stringify({ resources: ["ks.yaml"], ...rest }),
    "flux/vars.yaml": vars("other"),
  });
  const move = [{ op: "replace", path: "/metadata/namespace", value: "own" }];

  test.each<[string, Files]>([
    ["another namespace's source is in a nearer folder", {}],
    [
      "another namespace's source is in the same file",
      { [appKs]: `${kustomizationIn("own")}---\n${vars("other")}` },
    ],
    ["kustomize sets it", withKustomizeFile({ namespace: "own" })],
  ])("is the Kustomization's if %s", (_, overrides) => {
    expect(readValue({ ...files, ...overrides })).toBe("own");
  });

  test.each<[string, Files, string]>([
    ["only another namespace has the source", { "far.yaml": undefined }, "but Flux reads own/vars"],
    ["the Kustomization declares none", { [appKs]: kustomizationIn() }, "different values"],
    ["it is a variable", { [appKs]: kustomizationIn(variable("N")) }, "different values"],
    ["it is patched", withKustomizeFile(patching("Kustomization", move)), "different values"],
    [
      "only its Secret has the variable",
      {
        [appKs]: kustomizationIn("own", "Secret"),
        [near]: vars("other", "Secret", {}),
        "far.yaml": vars("own", "Secret"),
      },
      "comes from the Secret",
    ],
  ])("causes a refusal if %s", (_, overrides, reason) => {
    expect(() => read({ ...files, ...overrides })).toThrow(
      new RegExp(`helmrelease.yaml:10: .*${reason}.*Add substitute`),
    );
  });
});

describe("a Kustomization's path", () => {
  const withUnsetPath = {
    [appKs]: fluxKustomization({ path: "unset", ...substituting({ A: "set" }) }),
  };
  const patchingPath = (path: string) => patching("Kustomization", { spec: { path } });
  const jsonPatchingPath = (rest: object) =>
    patching("Kustomization", [{ path: "/spec/path", ...rest }]);
  const overlay = (rest: object) => ({
    "flux/apps/kustomization.yaml": stringify({ resources: ["ks.yaml"], ...rest }),
  });
  const replacements = [{ targets: [{ select: { name: "sync" }, fieldPaths: ["spec.path"] }] }];
  const instance = { sync: { path: "unset" }, kustomize: patchingPath(app) };
  const withClusterFolder = (path: string) => ({
    "talos/apps/flux.yaml": `cluster: ../${path}`,
    [`${path}/empty.yaml`]: "",
  });

  test.each<[string, Files]>([
    ["a parent's patch", withParent(patchingPath(app))],
    [
      "a patch in this cluster",
      { ...withParent(patchingPath(app)), ...withClusterFolder("flux/root") },
    ],
    ["a JSON patch", overlay(jsonPatchingPath({ op: "replace", value: app }))],
    [
      "a patch file",
      {
        ...overlay({ patches: [{ path: "patch.yaml" }] }),
        "flux/apps/patch.yaml": manifest("Kustomization", "sync", { spec: { path: app } }),
      },
    ],
    ["a nested patch", withParent(patching("Kustomization", { spec: patchingPath(app) }))],
    ["a patch with a variable", withParent(patchingPath(`apps/${variable("P")}`))],
    [
      "a patch that leads to an overlay",
      {
        ...withParent(patchingPath("overlay")),
        "overlay/kustomization.yaml": `resources: [../${helmReleasePath}]`,
      },
    ],
    [
      "a JSON patch's copy operation",
      overlay(jsonPatchingPath({ op: "copy", from: "/metadata/name" })),
    ],
    ["a replacement", overlay({ replacements })],
    ["a FluxInstance", { "instance.yaml": stringify({ instance }) }],
  ])("is refused if it comes from %s", (_, files) => {
    expect(() => read({ ...withUnsetPath, ...files })).toThrow(
      /yaml:\d+.*\n.*changes the path of the Kustomization sync.*Write the path in/,
    );
  });

  test.each<[string, Files]>([
    ["leads elsewhere", withParent(patchingPath("elsewhere"))],
    [
      "is another cluster's",
      { ...withParent(patchingPath(app)), ...withClusterFolder("flux/other") },
    ],
    ["is for another kind", withParent(patching("Terraform", { spec: { path: app } }))],
    ["deletes the Kustomization", withParent(patching("Kustomization", { $patch: "delete" }))],
    ["is invalid", overlay({ patches: [{ patch: "{" }] })],
  ])("is ignored if its patch %s", (_, files) => {
    expect(readValue({ ...withUnsetPath, ...files })).toBe("default");
  });

  test("is followed if the sourceRef is left to a patch", () => {
    const spec = { sourceRef: undefined, ...substituting({ A: "set" }) };
    expect(readValue({ [appKs]: fluxKustomization(spec) })).toBe("set");
  });
});

describe("a variable in a Kustomization's path", () => {
  const withPath = (path: string) => ({
    [appKs]: fluxKustomization({ path, ...substituting({ A: "set" }) }),
  });

  test.each([
    [app, "set"],
    ["elsewhere", "default"],
  ])("is evaluated to %s", (P, expected) => {
    expect(readValue({ ...withPath(variable("P")), ...withParent(substituting({ P })) })).toBe(
      expected,
    );
  });

  test.each(["P", "P:=other"])("is refused if %s is unknown", (expression) => {
    const parent = withParent({ postBuild: { substituteFrom: [secret] } });
    const files = { ...withPath(`apps/${variable(expression)}/app`), ...parent };
    expect(() => read(files)).toThrow(/apps\/ks.yaml:6.*\n.*Write the path in full/);
  });

  test("is ignored if the path cannot lead to the release", () => {
    expect(readValue(withPath(`apps/${variable("P")}/config`))).toBe("default");
  });
});

test.each<[string, Files]>([
  ["a variable in components", { [appKs]: fluxKustomization({ components: [variable("C")] }) }],
  [
    "a variable in a patch's target",
    { [appKs]: fluxKustomization(patching("HelmRelease", valuesPatch, { name: variable("N") })) },
  ],
  [
    "a patched path",
    {
      [appKs]: fluxKustomization(),
      ...withParent(patching("Kustomization", { spec: { path: "a" } })),
    },
  ],
])("%s is refused", (_, files) => {
  expect(() => read(files)).toThrow("changes the HelmRelease");
});

describe("install options", () => {
  const patched = (patch: unknown) => ({
    [appKs]: fluxKustomization(patching("HelmRelease", patch)),
  });
  const noHooks = { spec: { timeout: "2m", install: { disableHooks: true } } };

  test.each<[unknown, object]>([
    [noHooks, { timeout: 120, options: { skipCrds: true, skipHooks: true } }],
    [{ spec: { install: null } }, { options: { skipCrds: false } }],
    [[{ op: "remove", path: "/spec/install/crds" }], { options: { skipCrds: false } }],
    [
      [{ op: "add", path: "/spec/install", value: { disableWait: true } }],
      { options: { skipCrds: false, skipWait: true } },
    ],
  ])("follow the patch %j", (patch, expected) => {
    expect(read(patched(patch)).releases).toMatchObject([expected]);
  });

  const replacements = [{ targets: [{ select: {}, fieldPaths: ["spec.install.crds"] }] }];
  test.each<[string, Files]>([
    ["are copied", patched([{ op: "copy", from: "/spec/upgrade", path: "/spec/install" }])],
    ["are patched with a variable", patched({ spec: { install: { crds: variable("C") } } })],
    [
      "have an unknown variable",
      { [helmReleasePath]: helmRelease({ install: { crds: variable("C") } }) },
    ],
    ["differ between clusters", { ...patched(noHooks), "other/ks.yaml": fluxKustomization() }],
    [
      "come from a patch that the parent replaces",
      { ...patched(noHooks), ...withParent(patching("Kustomization", { spec: { patches: [] } })) },
    ],
    [
      "come from a replacement",
      {
        [`${app}/kustomization.yaml`]: stringify({ resources: ["helmrelease.yaml"], replacements }),
      },
    ],
  ])("are refused if they %s", (_, files) => {
    expect(() => read(files)).toThrow(/yaml:\d+.*(changes the|different ways|has no value)/s);
  });
});

// A target matches an object's original namespace ("default") or its current one ("inner").
// kustomize sets "outer" only after it has applied the patch.
test.each([
  ["default", "patched"],
  ["inn.*", "patched"],
  ["outer", "original"],
  ["other", "original"],
])("a patch that targets the namespace %s results in the %s value", (namespace, expected) => {
  const patches = patching(
    "Kustomization",
    { spec: substituting({ A: "patched" }) },
    { namespace },
  );
  const files = {
    "flux/apps/a/ks.yaml": fluxKustomization(substituting({ A: "original" })),
    "flux/apps/a/kustomization.yaml": "{ namespace: inner, resources: [ks.yaml] }",
    "flux/apps/kustomization.yaml": "{ namespace: outer, resources: [a] }",
  };
  expect(readValue({ ...files, ...withParent(patches) })).toBe(expected);
});

describe("a FluxInstance's patch", () => {
  /** Returns a FluxInstance spec whose root Kustomization patches `spec` into its children. */
  const passingDown = (spec: object, path = "flux/apps") => ({
    sync: { path },
    kustomize: patching("Kustomization", [
      { op: "add", path: "/spec/patches", value: patching("Kustomization", { spec }).patches },
    ]),
  });
  const instance = passingDown(patching("HelmRelease", valuesPatch));
  const withFile = (text: string) => ({ [appKs]: fluxKustomization(), "instance.yaml": text });

  test.each([
    ["a manifest", manifest("FluxInstance", "flux", { spec: instance })],
    ["a HelmRelease", helmRelease({ values: { instance } }, { name: "flux-instance" })],
    ["a values file", stringify({ instance })],
    ["a ConfigMap", manifest("ConfigMap", "a", { data: { values: stringify({ instance }) } })],
  ])("in %s is refused if it changes values", (_, text) => {
    expect(() => read(withFile(text))).toThrow(/instance.yaml:\d+.*\n.*changes the HelmRelease/);
  });

  test.each([
    ["flux/apps", "set"],
    ["other", variable("A:=default")],
  ])("sets variables only below its path %s", (path, expected) => {
    const text = stringify({ instance: passingDown(substituting({ A: "set" }), path) });
    expect(readValue(withFile(text))).toBe(expected);
  });

  test("is refused if a variable refers to itself", () => {
    const text = stringify({ instance: passingDown(substituting({ A: variable("A") })) });
    const files = { [appKs]: fluxKustomization(), [`${app}/instance.yaml`]: text };
    expect(() => read(files)).toThrow("depends on another variable");
  });
});
