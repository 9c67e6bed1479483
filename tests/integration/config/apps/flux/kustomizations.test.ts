/**
 * Tests that a HelmRelease is read as Flux's Kustomizations build it, or is refused. By default,
 * Flux starts in `cluster/`. Its Kustomization "parent" applies `flux/`, where "sync" applies `app`,
 * the folder of the HelmRelease and its source. `variable("A")` returns `${A}`.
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
  joined,
  manifest,
  readEvaluatedApps,
  source,
  variable,
} from "../../../../unit/config/apps/flux/fixtures.ts";

const helmReleasePath = `${app}/helmrelease.yaml`;
const releaseFilePath = "talos/apps/tools/greeter/release.yaml";
const releaseFileText = `helmRelease: ../${helmReleasePath}\n`;
const unsubstituted = variable("A:=default");

const kustomization = (name: string, spec: object) =>
  fluxKustomization(spec, { name, namespace: "flux-system" });
const withSync = (spec: object = {}) => ({ "flux/sync.yaml": kustomization("sync", spec) });
const withParent = (spec: object = {}) => ({
  "cluster/parent.yaml": kustomization("parent", { path: "./flux", ...spec }),
});
const withValues = (values: object) => ({ [helmReleasePath]: helmRelease({ values }) });

const projectWith = (files: Files) =>
  fluxProject({
    [releaseFilePath]: releaseFileText,
    "apps/tools/sources.yaml": undefined,
    [`${app}/source.yaml`]: source(),
    ...withValues({ a: unsubstituted }),
    ...withSync(),
    ...withParent(),
    ...files,
  });
const read = (files: Files) => readEvaluatedApps(projectWith(files));
const readValue = (files: Files) => read(files).releases[0]?.values.a;

// These build parts of a Flux Kustomization's spec.
const substituting = (substitute: object) => ({ postBuild: { substitute } });
const substitutingFrom = (...substituteFrom: object[]) => ({ postBuild: { substituteFrom } });
const patching = (kind: string, spec: object, target = {}) => ({
  patches: [
    { target: { kind, ...target }, patch: stringify({ kind, metadata: { name: "_" }, spec }) },
  ],
});
const patchingValue = (a: string) => patching("HelmRelease", { values: { a } });
const listing = (rest: object) =>
  stringify({ resources: ["helmrelease.yaml", "source.yaml"], ...rest });

const secret = { kind: "Secret", name: "private" };
const configMap = { kind: "ConfigMap", name: "vars" };
const vars = (A: string, namespace = "flux-system") =>
  manifest("ConfigMap", { name: "vars", namespace }, { data: { A } });

describe("the release gets what kustomize builds", () => {
  test.each<[string, Files]>([
    [
      "a kustomization file's patch",
      { [`${app}/kustomization.yaml`]: listing(patchingValue("b")) },
    ],
    [
      "Flux's patch, which follows the file's",
      {
        [`${app}/kustomization.yaml`]: listing(patchingValue("x")),
        ...withSync(patchingValue("b")),
      },
    ],
    [
      "a component",
      {
        ...withSync({ components: ["../shared", "../absent"], ignoreMissingComponents: true }),
        [`${app}/../shared/kustomization.yaml`]: stringify({
          kind: "Component",
          ...patchingValue("b"),
        }),
      },
    ],
    [
      "a patch that the parent passes down",
      withParent(patching("Kustomization", patchingValue("b"))),
    ],
    [
      "a path that the parent patches",
      {
        ...withSync({ path: "./absent", ...patchingValue("b") }),
        ...withParent(patching("Kustomization", { path: app })),
      },
    ],
    [
      "a path with the parent's variable",
      {
        ...withSync({ path: variable("P"), ...patchingValue("b") }),
        ...withParent(substituting({ P: app })),
      },
    ],
    [
      "a patch that erases the annotations",
      withSync({
        patches: [
          {
            target: { kind: "HelmRelease" },
            patch: stringify([
              { op: "add", path: "/metadata/annotations", value: {} },
              { op: "add", path: "/spec/values/a", value: "b" },
            ]),
          },
        ],
      }),
    ],
    [
      "a generated ConfigMap that an overlay replaces",
      {
        [helmReleasePath]: helmRelease({ valuesFrom: [{ kind: "ConfigMap", name: "values" }] }),
        [`${app}/kustomization.yaml`]: listing({
          configMapGenerator: [{ name: "values", literals: ["values.yaml=a: x"] }],
          configurations: ["names.yaml"],
        }),
        [`${app}/names.yaml`]: `nameReference:
          - { kind: ConfigMap, fieldSpecs: [{ kind: HelmRelease, path: spec/valuesFrom/name }] }`,
        "overlay/kustomization.yaml": stringify({
          resources: [`../${app}`],
          configMapGenerator: [
            { name: "values", behavior: "replace", literals: ["values.yaml=a: b"] },
          ],
        }),
        ...withSync({ path: "overlay" }),
      },
    ],
    [
      "a FluxInstance's patch",
      {
        "instance.yaml": stringify({
          instance: {
            sync: { path: "cluster" },
            kustomize: patching(
              "Kustomization",
              patching("Kustomization", patching("Kustomization", patchingValue("b"))),
            ),
          },
        }),
      },
    ],
    [
      "a patch that flux bootstrap's root applies to itself",
      {
        "cluster/flux-system/sync.yaml": kustomization("flux-system", { path: "./cluster" }),
        "cluster/flux-system/kustomization.yaml": stringify({
          resources: ["sync.yaml"],
          ...patching(
            "Kustomization",
            patching("Kustomization", patching("Kustomization", patchingValue("b")), {
              name: "parent",
            }),
          ),
        }),
      },
    ],
  ])("with %s", (_, files) => {
    expect(readValue(files)).toBe("b");
  });

  test("with targetNamespace, images, and a patched source and install options", () => {
    const { releases } = read({
      ...withValues({ containers: [{ image: "shell:1" }] }),
      [`${app}/kustomization.yaml`]: listing({
        namespace: "other",
        images: [{ name: "shell", newName: "mirror/shell", newTag: "2" }],
      }),
      ...withSync({
        targetNamespace: "tools",
        images: [{ name: "shell", newTag: "3" }],
        patches: [
          ...patching("OCIRepository", { ref: { tag: "2.0.0" } }).patches,
          ...patching("HelmRelease", { timeout: "2m", install: { disableHooks: true } }).patches,
        ],
      }),
    });
    expect(releases).toMatchObject([
      {
        version: "2.0.0",
        timeout: 120,
        options: { skipHooks: true },
        values: { containers: [{ image: "mirror/shell:3" }] },
      },
    ]);
  });

  test("without the files that .sourceignore lists", () => {
    const files = {
      [`${app}/notes/a.yaml`]: "not: a manifest",
      ".sourceignore": "/*\n!/apps\n!/cluster\n!/flux\nnotes/\n",
    };
    expect(readValue(files)).toBe(unsubstituted);
  });
});

describe("a variable", () => {
  const fromBoth = {
    ...withSync(substitutingFrom(configMap, secret)),
    "flux/vars.yaml": vars("b"),
  };
  const withSecret = (data: object) => ({
    "flux/secret.yaml": manifest("Secret", { name: "private" }, { data }),
  });

  test.each<[string, Files, unknown]>([
    ["stays if Flux has none", withSync({ postBuild: {} }), unsubstituted],
    ["gets its default", withSync({ postBuild: { substituteStrategy: "Always" } }), "default"],
    ["gets YAML's type, and loses line breaks", withSync(substituting({ A: "1\n2" })), 12],
    [
      "is passed on by the parent",
      { ...withSync(substituting({ A: variable("B") })), ...withParent(substituting({ B: "b" })) },
      "b",
    ],
    [
      "comes from a patched ConfigMap that a sibling applies",
      {
        ...withSync(substitutingFrom(secret, configMap)),
        "settings/vars.yaml": vars("x"),
        "flux/settings.yaml": kustomization("settings", {
          path: "settings",
          patches: [{ patch: vars("b") }],
        }),
      },
      "b",
    ],
    [
      "comes from the Kustomization's own namespace",
      {
        ...withSync(substitutingFrom(configMap)),
        "flux/a.yaml": vars("x", "other"),
        "cluster/b.yaml": vars("b"),
      },
      "b",
    ],
    ["is not in the later Secret", { ...fromBoth, ...withSecret({ B: "eA==" }) }, "b"],
    [
      "is set in release.yaml",
      { ...fromBoth, [releaseFilePath]: `${releaseFileText}substitute: { A: own }` },
      "own",
    ],
    [
      "of the parent is set in flux.yaml",
      {
        ...withSync(patchingValue(variable("B"))),
        ...withParent(substitutingFrom(secret)),
        "talos/apps/flux.yaml": "substitute: { B: b }",
      },
      "b",
    ],
  ])("%s", (_, files, expected) => {
    expect(readValue(files)).toBe(expected);
  });

  const external = stringify({
    apiVersion: "external-secrets.io/v1",
    kind: "ExternalSecret",
    metadata: { name: "private" },
  });
  test.each<[string, Files, string]>([
    ["a later Secret is missing", {}, "may be overridden"],
    [
      "an ExternalSecret fills it",
      { ...withSecret({}), "flux/a.yaml": external },
      "may be overridden",
    ],
    ["a Secret has it", withSecret({ A: "eA==" }), "comes from the Secret"],
    ["it is encrypted", { "flux/vars.yaml": vars("ENC[AES256_GCM,data:a]") }, "is encrypted"],
    ["only another namespace has it", { "flux/vars.yaml": vars("x", "other") }, "flux/vars.yaml:1"],
  ])("is refused if %s", (_, files, reason) => {
    expect(() => read({ ...fromBoth, ...files })).toThrow(
      new RegExp(`helmrelease.yaml:10: .*${reason}.*substitute: \\{ A:`),
    );
  });

  test("that the parent does not know is not filled in by the child", () => {
    const files = {
      ...withSync({ ...patchingValue(variable("B")), ...substituting({ B: "child" }) }),
      ...withParent(substitutingFrom(secret)),
    };
    expect(() => read(files)).toThrow(/flux\/sync.yaml:\d+: \$\{B\}: has no value.*flux.yaml/);
  });

  test("gets its default with a warning if the only source is missing", () => {
    expect(read(withSync(substitutingFrom(secret)))).toMatchObject({
      releases: [{ values: { a: "default" } }],
      warnings: [expect.stringContaining("gets its default")],
    });
  });
});

describe("an ArtifactGenerator", () => {
  const withArtifact = (path: string, ...copy: object[]) => ({
    ...withSync({
      path,
      sourceRef: { kind: "ExternalArtifact", name: "part" },
      ...substituting({ A: "b" }),
    }),
    "cluster/artifacts.yaml": stringify({
      apiVersion: "source.extensions.fluxcd.io/v1beta1",
      kind: "ArtifactGenerator",
      metadata: { name: "split", namespace: "flux-system" },
      spec: {
        sources: [{ alias: "git", kind: "GitRepository", name: "flux-system" }],
        artifacts: [{ name: "part", copy }],
      },
    }),
  });
  const tools = { from: "@git/apps/tools/**", to: "@artifact/" };

  test.each([
    ["./greeter/app", tools],
    ["./a/greeter/app", { from: "@git/apps/tools/greeter", to: "@artifact/a/" }],
    ["./", { from: `@git/${app}/`, to: "@artifact/a/" }],
  ])("is followed to %s through %j", (path, copy) => {
    const files = { ...withArtifact(path, copy), [`${app}/kustomization.yaml`]: listing({}) };
    expect(readValue(files)).toBe("b");
  });

  const copy = (from: string, to: string, rest: object = {}) => ({
    from: `@git/${from}`,
    to: `@artifact/${to}`,
    ...rest,
  });
  const whole = copy(`${app}/**`, "x/");
  const other = { "other/release.yaml": helmRelease({ values: { a: "other" } }) };
  const broken = { [`${app}/docs/broken.yaml`]: "a: [" };

  test.each<[string, object[], Files]>([
    [
      "copies files into a folder",
      [copy(helmReleasePath, "x/"), copy(`${app}/source.yaml`, "x")],
      broken,
    ],
    [
      "renames files",
      [copy(helmReleasePath, "x/a.yaml"), copy(`${app}/source.yaml`, "x/b.yml")],
      broken,
    ],
    ["has a pattern", [copy("apps/*/greeter/app/*.yaml", "x/")], broken],
    ["lacks an optional source", [whole, copy("absent/**", "x/", { optional: true })], {}],
    ["excludes a name", [{ ...whole, exclude: ["broken.*"] }], broken],
    ["excludes a folder", [{ ...whole, exclude: ["docs/**"] }], broken],
    ["excludes a path of the source", [{ ...whole, exclude: [`${app}/docs`] }], broken],
    ["merges no two files", [{ ...whole, strategy: "Merge" }], {}],
    [
      "brings a kustomization's folders together",
      [copy("overlay/**", "x/"), copy(`${app}/**`, "base/")],
      {
        "overlay/kustomization.yaml": "resources: [../base]",
        [`${app}/kustomization.yaml`]: listing({}),
      },
    ],
  ])("is followed if it %s", (_, copies, files) => {
    expect(readValue({ ...withArtifact("./x", ...copies), ...files })).toBe("b");
  });

  test("lets a later copy overwrite a file that a kustomization names", () => {
    const patch = (a: string) => helmRelease({ values: { a } });
    const files = {
      ...withArtifact("./x", whole, copy("production.yaml", "x/patch.yaml")),
      [`${app}/kustomization.yaml`]: listing({ patches: [{ path: "patch.yaml" }] }),
      [`${app}/patch.yaml`]: patch("default"),
      "production.yaml": patch("production"),
    };
    expect(readValue(files)).toBe("production");
  });

  test("is refused if two copies of a kustomization name different files", () => {
    const copies = [
      copy(`${app}/**`, "staging/"),
      copy(`${app}/**`, "x/base/"),
      copy("overlay/**", "x/"),
      copy("production.yaml", "x/base/patch.yaml"),
    ];
    const files = {
      ...withArtifact("./x", ...copies),
      "overlay/kustomization.yaml": "resources: [base]",
      [`${app}/kustomization.yaml`]: listing({ patches: [{ path: "patch.yaml" }] }),
      [`${app}/patch.yaml`]: helmRelease({ values: { a: "default" } }),
      "production.yaml": helmRelease({ values: { a: "production" } }),
    };
    expect(() => read(files)).toThrow(/several folders, in which patch.yaml differs/);
  });

  test.each<[string, object[], RegExp]>([
    ["lacks a source", [whole, copy("absent.yaml", "")], /absent.yaml, which does not exist/],
    ["extracts archives", [{ ...whole, strategy: "Extract" }], /has the strategy Extract/],
    ["copies from elsewhere", [whole, { from: "@b/**", to: "@artifact/" }], /not in this repo/],
    [
      "merges files",
      [whole, copy("other/release.yaml", "x/helmrelease.yaml", { strategy: "Merge" })],
      /merges several files into x\/helmrelease.yaml/,
    ],
    [
      "overwrites the HelmRelease",
      [whole, copy("other/release.yaml", "x/helmrelease.yaml")],
      /no Flux Kustomization of this cluster applies that file/,
    ],
    [
      "renames a kustomization",
      [whole, copy("other/release.yaml", "x/kustomization.yaml")],
      /renames release.yaml to a kustomization file/,
    ],
  ])("is refused if it %s", (_, copies, message) => {
    expect(() => read({ ...withArtifact("./x", ...copies), ...other })).toThrow(message);
  });
});

describe("a folder of transformers", () => {
  const withPlugin = (plugin: object, kustomization: object = {}) => ({
    [`${app}/kustomization.yaml`]: listing({ transformers: ["../plugins"] }),
    [`${app}/../plugins/kustomization.yaml`]: stringify({
      resources: ["a.yaml"],
      ...kustomization,
    }),
    [`${app}/../plugins/a.yaml`]: stringify({
      apiVersion: "builtin",
      kind: "PatchTransformer",
      metadata: { name: "a" },
      ...patchingValue("b").patches[0],
      ...plugin,
    }),
  });
  const annotations = { "config.kubernetes.io/local-config": "true" };

  test("is built, and applied", () => {
    expect(readValue(withPlugin({}))).toBe("b");
  });

  test.each<[string, Files, string]>([
    ["has another plugin", withPlugin({ apiVersion: "a.example/v1" }), "expected builtin"],
    ["names itself", withPlugin({}, { transformers: ["."] }), "is a folder"],
    ["hides a plugin", withPlugin({ metadata: { name: "a", annotations } }), "local-config"],
  ])("is refused if it %s", (_, files, message) => {
    expect(() => read(files)).toThrow(message);
  });
});

describe("an ArtifactGenerator with a pathPattern", () => {
  const withPattern = (pathPattern: string, artifact: object, sourceRef: object) => ({
    ...withSync({
      path: "./app",
      sourceRef: { kind: "ExternalArtifact", ...sourceRef },
      ...substituting({ A: "b" }),
    }),
    "cluster/artifacts.yaml": stringify({
      apiVersion: "source.extensions.fluxcd.io/v1beta1",
      kind: "ArtifactGenerator",
      metadata: { name: "split", namespace: "flux-system" },
      spec: {
        sources: [{ alias: "git", kind: "GitRepository", name: "flux-system" }],
        pathPattern,
        artifacts: [artifact],
      },
    }),
  });
  const copying = (folder: string) => ({ copy: [{ from: `${folder}/**`, to: "@artifact/" }] });

  test.each([
    ["@git/apps/tools/{app}", { name: "{app}" }, { name: "greeter" }],
    ["@git/apps/{group}/gree{rest}", { name: "{group}-{rest}" }, { name: "tools-ter" }],
    [
      "@git/apps/{group}/{app}",
      { name: "{app}", namespace: "{group}" },
      { name: "greeter", namespace: "tools" },
    ],
  ])("makes an artifact of each folder that matches %s", (pattern, artifact, sourceRef) => {
    const files = withPattern(pattern, { ...artifact, ...copying(pattern) }, sourceRef);
    expect(readValue(files)).toBe("b");
  });

  test("makes no artifact of a folder that does not exist", () => {
    const artifact = { name: "{app}", ...copying("@git/apps/tools/greeter") };
    const files = withPattern("@git/apps/tools/{app}", artifact, { name: "absent" });
    expect(() => read(files)).toThrow("no ArtifactGenerator creates absent");
  });
});

test("of many broken Kustomizations, a warning shows three, starting with the release's own", () => {
  const broken = (name: string) =>
    kustomization(name, { sourceRef: { kind: "ExternalArtifact", name } });
  const others = Array.from({ length: 20 }, (_, index) => broken(`other${index}`));
  const root = projectWith({
    "flux/sync.yaml": joined(...others),
    "apps/tools/greeter/ks.yaml": broken("greeter"),
    "flux/kustomization.yaml": "resources: [sync.yaml, ../apps/tools/greeter/ks.yaml]",
  });
  const [warning = "", ...more] = readApps(root, "apps").warnings;
  expect(warning.match(/(?<=creates )\w+/g)).toEqual(["greeter", "other0", "other1"]);
  expect([warning.split("\n").at(-1), more]).toEqual(["and 18 more", []]);
});

describe("a repository with two clusters", () => {
  const files = {
    ...withParent(patching("Kustomization", substituting({ A: "one" }))),
    "second/sync.yaml": kustomization("sync", substituting({ A: "two" })),
  };

  test("needs the cluster's folder", () => {
    expect(() => read(files)).toThrow("could start in ../cluster or ../second. Set cluster");
  });

  test.each([
    ["cluster", "one"],
    ["second", "two"],
  ])("is read from %s", (folder, expected) => {
    expect(readValue({ ...files, "talos/apps/flux.yaml": `cluster: ../${folder}` })).toBe(expected);
  });
});

test.each<[string, Files, RegExp]>([
  [
    "a HelmRelease that nothing applies",
    { [`${app}/kustomization.yaml`]: "resources: [source.yaml]" },
    /no Flux Kustomization of this cluster applies that file/,
  ],
  [
    "a path with an unknown variable",
    { ...withSync({ path: variable("P:=other") }), ...withParent(substitutingFrom(secret)) },
    /flux\/sync.yaml:7: \$\{P:=other\}/,
  ],
  [
    "a patch whose target has an unknown variable",
    {
      ...withSync(patching("HelmRelease", { values: {} }, { name: variable("N") })),
      ...withParent(substitutingFrom(secret)),
    },
    /flux\/sync.yaml:\d+: \$\{N\}/,
  ],
  [
    "a source that is not this repository",
    withSync({ sourceRef: { kind: "OCIRepository", name: "other" } }),
    /no Flux Kustomization/,
  ],
  [
    "a remote component",
    { [`${app}/kustomization.yaml`]: listing({ components: ["https://a.example/b"] }) },
    /flux\/sync.yaml:1: .*\n.*app\/kustomization.yaml:4.*\n.*is remote/,
  ],
  [
    "a broken file in the same Kustomization",
    { [`${app}/broken.yaml`]: "a: [" },
    /Kustomization flux-system\/sync cannot be built.*app\/broken.yaml/s,
  ],
  ["a broken parent", { "flux/broken.yaml": "a: [" }, /flux-system\/parent cannot be built/],
  [
    "a release that two Kustomizations apply differently",
    { "flux/twin.yaml": kustomization("twin", patchingValue("b")) },
    /matches both/,
  ],
  [
    "an error in the second document of a file",
    { [`${app}/source.yaml`]: joined(vars("a"), source({ ref: { semver: "1.x" } })) },
    /app\/source.yaml:16: /,
  ],
])("%s is refused", (_, files, message) => {
  expect(() => read(files)).toThrow(message);
});

test("Kustomizations that have nothing to do with the release may be broken", () => {
  const { releases, warnings } = read({
    ...withParent(substitutingFrom(secret)),
    "flux/others.yaml": joined(
      kustomization("invalid", { path: "invalid" }),
      kustomization("missing", { path: "missing" }),
      kustomization("unknown", { path: variable("P") }),
      kustomization("artifact", { sourceRef: { kind: "ExternalArtifact", name: "a" } }),
    ),
    "invalid/kustomization.yaml": "resources: [nested.yaml, missing.yaml]",
    "invalid/nested.yaml": kustomization("nested", { path: "missing" }),
    // A remote resource only adds objects.
    [`${app}/kustomization.yaml`]: stringify({
      resources: ["helmrelease.yaml", "source.yaml", "https://a.example/crds.yaml"],
    }),
  });
  expect([releases.length, warnings]).toEqual([1, []]);
});

test("a Kustomization that shares the source's file may be broken", () => {
  const inNamespace = (targetNamespace: string, spec: object = {}) =>
    kustomization(targetNamespace, { path: "shared", targetNamespace, ...spec });
  const { releases } = read({
    [`${app}/source.yaml`]: undefined,
    "shared/source.yaml": source(),
    "flux/sources.yaml": joined(
      inNamespace("broken", { patches: [{ patch: "{" }] }),
      inNamespace("tools"),
    ),
  });
  expect(releases).toMatchObject([{ version: "1.2.3" }]);
});

test("a warning says that Flux syncs the project's folder", () => {
  const files = {
    "cluster/parent.yaml": undefined,
    "flux/sync.yaml": kustomization("flux-system", { path: "./" }),
    ".sourceignore": "/schematic.yaml\n/Pulumi.*\n/talsecret.yaml\n/patches\n/apps/kube-system\n",
  };
  expect(read(files).warnings).toEqual([expect.stringContaining("syncs this project's folder")]);
});
