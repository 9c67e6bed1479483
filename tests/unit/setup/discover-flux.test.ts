/**
 * Tests how phoebe's apps folder is generated from a Flux repository. `fluxProject` always adds the
 * HelmRelease tools/greeter, in the folder `app`. All HelmReleases use chart version 1.2.3.
 */

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { readApps } from "../../../lib/config/apps/read.ts";
import { identityOf, releaseKeyOf } from "../../../lib/config/apps/types.ts";
import { appsForNewCluster, fluxApps } from "../../../lib/setup/new-apps.ts";
import { project } from "../../support/project.ts";
import {
  app,
  type Files,
  fluxProject,
  helmRelease,
  variable,
} from "../config/apps/flux/fixtures.ts";

const secret =
  "apiVersion: v1\nkind: Secret\nmetadata: { name: key }\nstringData: { a: op://a/b/c }";
const cilium = { "apps/kube-system/cilium/app/hr.yaml": helmRelease({}, { name: "cilium" }) };
const repositoryFiles = {
  ...cilium,
  "apps/kube-system/cilium/pool.yaml": "{ apiVersion: a.io/v1, kind: Pool, metadata: { name: a } }",
  "apps/tools/flux/app/hr.yaml": helmRelease({}, { name: "flux" }),
  "apps/tools/monitor/app/hr.yaml": helmRelease({}, { name: "monitor" }),
  "apps/tools/kustomization.yaml": "{ namespace: tools, components: [../../common] }",
  "common/kustomization.yaml": "{ kind: Component, resources: [namespace.yaml] }",
  "common/namespace.yaml":
    "{ apiVersion: v1, kind: Namespace, metadata: { name: _, labels: { a: b } } }",
  "bootstrap/age.yaml": secret,
  "bootstrap/secrets/secret.yaml": secret,
  "bootstrap/secrets/kustomization.yaml":
    "{ namespace: tools, resources: [secret.yaml], components: [../../common] }",
  "bootstrap/helmfile.d/00-crds.yaml": "releases: [{ name: monitor, namespace: tools }]",
  "bootstrap/helmfile.d/01-apps.yaml": `
releases:
  - name: cilium
    namespace: kube-system
    version: {{ exec "false" }}
    hooks:
      - { command: kubectl, args: [wait, --for=create, crd/pools.a.io] }
      - command: kubectl
        args: [apply, "--filename=../../apps/kube-system/{{ .Release.Name }}/pool.yaml"]
  - { name: greeter, namespace: tools, needs: [kube-system/cilium] }
  - { name: flux, namespace: tools, needs: [greeter] }
`,
};

/** Generates an apps folder from a Flux repository with these files, then writes and loads it. */
function propose(files: Files, discover = fluxApps) {
  const proposal = discover(fluxProject(files), "home");
  const written = Object.fromEntries(proposal.files.map(([path, text]) => [`talos/${path}`, text]));
  return { ...proposal, ...readApps(fluxProject({ ...files, ...written }), "apps") };
}

test("the releases and their order come from a helmfile, and versions stay in Flux's files", () => {
  const { releases, files, summary } = propose(repositoryFiles);
  expect(releases).toMatchObject([
    { name: "monitor", lifecycle: "crds" },
    { name: "cilium", cni: true, version: "1.2.3" },
    { name: "greeter", after: ["kube-system/cilium"] },
    { name: "flux", after: ["tools/greeter"] },
  ]);
  expect(files.join()).not.toContain("1.2.3");
  expect(summary).toEqual(["Read 4 of 4 bootstrap releases."]);
});

test.each(["helmfile.yaml", "helmfile.yaml.gotmpl"])(
  "a %s that is not UTF-8 is reported",
  (name) => {
    const root = fluxProject(repositoryFiles);
    writeFileSync(join(root, name), "# Zürich\nreleases: [{ name: a }]\n", "latin1");
    expect(fluxApps(root, "home").notes.join()).toContain(`${name} is not valid UTF-8`);
  },
);

test("a hook that applies a URL is reported with that URL", () => {
  const [file, url] = [
    "bootstrap/helmfile.d/01-apps.yaml",
    "https://crds.example/all.yaml",
  ] as const;
  const helmfile = String(repositoryFiles[file]).replace(/--filename=[^"]+/, `--filename=${url}`);
  const { notes } = propose({ ...repositoryFiles, [file]: helmfile });
  expect(notes.join()).toContain(`is left out: kubectl apply --filename=${url}`);
});

test("namespaces, Secrets and objects from helmfile hooks become create-only manifests", () => {
  const { manifests, namespaces, references } = propose(repositoryFiles);
  // Each row has the release that must be installed first, if any, and then the objects.
  expect(manifests.map(({ release, objects }) => [release, ...objects.map(identityOf)])).toEqual([
    [undefined, "Namespace/kube-system", "Namespace/tools"],
    [undefined, "Secret/flux-system/key"],
    [undefined, "Secret/tools/key"],
    ["kube-system/cilium", "Pool.a.io/kube-system/a"],
  ]);
  expect(manifests[0]?.objects[1]?.metadata.labels).toEqual({ a: "b" });
  expect(manifests.every(({ createOnly }) => createOnly)).toBe(true);
  // Nothing else would create the namespace of the first Secret.
  expect(namespaces).toMatchObject([{ name: "flux-system" }]);
  expect(references[0]?.file).toBe("../bootstrap/age.yaml");
});

describe("an unreadable release", () => {
  const broken = helmRelease({ values: { a: variable("DOMAIN") } });
  const files = { ...repositoryFiles, [`${app}/helmrelease.yaml`]: broken };

  test("is counted, with its cause", () => {
    expect(propose(files).summary).toEqual([
      "Read 3 of 4 bootstrap releases.",
      expect.stringMatching(/Not read: tools\/greeter\n.*DOMAIN/s),
    ]);
  });

  test("is read once the repository is fixed", () => {
    const proposal = propose(files);
    expect(proposal.unevaluated).toMatchObject([{ release: { name: "greeter" } }]);
    expect(proposal.files.join()).not.toContain("todo");
    const written = Object.fromEntries(
      proposal.files.map(([path, text]) => [`talos/${path}`, text]),
    );
    const { releases } = readApps(fluxProject({ ...repositoryFiles, ...written }), "apps");
    expect(releases.map(releaseKeyOf)).toContain("tools/greeter");
  });
});

describe("a release that the helmfile calls by another name", () => {
  const proposeWith = (spec: object, keys = "") =>
    propose({
      "apps/tools/hello/app/hr.yaml": helmRelease(spec, { name: "hello-operator" }),
      "bootstrap/helmfile.yaml": `releases:
        - { name: hello, namespace: tools, ${keys} }
        - { name: greeter, namespace: tools, needs: [hello] }`,
    });

  test.each([
    [{}, "hello-operator"],
    [{ releaseName: "hi" }, "hi"],
  ])("is found by its folder, and gets Flux's name: %j", (spec, name) => {
    expect(proposeWith(spec).releases).toMatchObject([{ name }, { after: [`tools/${name}`] }]);
  });

  test.each([
    ["greeter", "hello-operator"],
    ["other", "hello"],
  ])("is Flux's only if both have the same chart: %s", (chart, name) => {
    const { releases } = proposeWith({}, `chart: "oci://a.example/${chart}", version: 1.0.0`);
    expect(releases[0]).toMatchObject({ name, chart });
  });
});

test.each([
  "releases:\n{{- range $apps }}\n  - name: {{ .name }}\n{{- end }}",
  "{{ $apps := list\n  1 }}\nreleases:\n  - name: {{ .name }}",
])("a helmfile that computes its releases is named, and the CNI is found: %j", (helmfile) => {
  expect(propose({ ...cilium, "bootstrap/helmfile.yaml.gotmpl": helmfile }).summary).toEqual([
    "Read 1 of 1 bootstrap release.",
    expect.stringMatching(/Not read: ..\/bootstrap\/helmfile.yaml.gotmpl\n.*templates/),
  ]);
});

describe("a bootstrap Secret", () => {
  const withValue = (file: string, value: string) => ({
    ...cilium,
    [`bootstrap/${file}`]: secret.replace("{ a: op://a/b/c }", `\n  a: ${value}`),
  });
  const placeholders = [
    ["a.yaml.j2", "ak://store/TOKEN"],
    ["a.yaml.j2", "any-other-syntax"],
    ["a.tmpl.yaml", "any-other-syntax"],
    ["a.example.yaml", "change-me"],
    ["a.yaml", "vault://shed/store/TOKEN"],
    ["a.yaml", "vault://vault.example:8200/store/TOKEN"],
    ["a.yaml", "ref+awssecrets://arn:aws:secretsmanager:eu-west-1:123456789012:secret:a"],
    ["a.yaml", "postgres://app:<path:store#password>@db/a"],
    ["a.yaml", "ref+awssecrets://store/token"],
    ["a.yaml", '"user: a, login: bws://1234"'],
    ["a.yaml", '"{{ .Env.TOKEN }}"'],
    ["a.yaml", "$TOKEN"],
    ["a.yaml", "<path:store#token>"],
  ];
  const secretsIn = ({ manifests }: ReturnType<typeof readApps>) =>
    manifests.flatMap(({ objects }) => objects).filter(({ kind }) => kind === "Secret");

  test.each(placeholders)("in %s with %s is left out, and named", (file, value) => {
    const proposal = propose(withValue(file, value));
    expect(proposal.files.join()).not.toContain(file);
    expect(proposal.notes.join()).toMatch(new RegExp(`${file} is left out: .*placeholder`, "s"));
  });

  test.each(placeholders)("in %s with %s is not created if flux.yaml lists it", (file, value) => {
    const listed = { "talos/apps/flux.yaml": `manifests: [../bootstrap/${file}]` };
    const apps = readApps(fluxProject({ ...withValue(file, value), ...listed }), "apps");
    expect(secretsIn(apps)).toEqual([]);
    expect(apps.unevaluated).toMatchObject([{ causes: [expect.stringContaining(file)] }]);
  });

  test.each([
    ["a.yaml.j2", "op://a/b/c"],
    ["a.yaml", "ref+op://a/b/c"],
    ["a.yaml", "https://git.example/a"],
    ["a.yaml", "postgresql+asyncpg://db/a"],
    ["a.yaml", "other://a@b"],
    ["a.yaml", "mssql://db/a"],
    ["a.yaml", "jdbc:db2://db/a"],
    ["a.yaml", "ntfy://ntfy.example/alerts"],
    ["a.yaml", '"redirect_uris: [app.example:///callback]"'],
    ["a.yaml", '"title: {{ .Name }}"'],
  ])("in %s with %s is created", (file, value) => {
    expect(secretsIn(propose(withValue(file, value)))).toHaveLength(1);
  });

  test("with a variable gets no advice that would commit its value as plain text", () => {
    const proposal = JSON.stringify(propose(withValue("a.yaml", `\${TOKEN}`)));
    expect(proposal).toContain("op:// reference");
    expect(proposal).not.toContain("Add substitute");
  });
});

test("the CNI is proposed even if the helmfile lacks it", () => {
  const helmfile = { "bootstrap/helmfile.yaml": "releases: [{ name: greeter, namespace: tools }]" };
  expect(propose({ ...cilium, ...helmfile }).releases).toMatchObject([{ cni: true }, {}]);
});

describe("helmfiles run in sequence", () => {
  const release = (name: string, needs = "") =>
    `- { name: ${name}, namespace: a, chart: "oci://a.example/b", version: 1.0.0, needs: [${needs}] }\n`;
  const first = `releases:\n${release("one")}${release("two", "one")}${release("other")}`;
  const second = `releases:\n${release("one")}${release("three")}${release("four", "three")}`;

  test.each<[string, Files]>([
    [
      "in helmfile.d",
      { "bootstrap/helmfile.d/1.yaml": first, "bootstrap/helmfile.d/2.yaml": second },
    ],
    [
      "as a helmfile lists them",
      {
        "bootstrap/helmfile.yaml": "helmfiles: [z.yaml, { path: parts/*.yaml }]",
        "bootstrap/z.yaml": first,
        "bootstrap/parts/a.yaml": second,
      },
    ],
  ])("%s", (_, files) => {
    expect(
      Object.fromEntries(propose(files).releases.map(({ name, after }) => [name, after])),
    ).toEqual({
      one: [],
      two: ["a/one"],
      other: [],
      three: ["a/two", "a/other"],
      four: ["a/three"],
    });
  });
});

describe("a helmfile's values", () => {
  const values = { mode: "a", metrics: { enabled: true } };
  const proposeWith = (keys: string, files: Files = {}, name = "greeter") =>
    propose({
      [`${app}/helmrelease.yaml`]: helmRelease({ values }),
      "bootstrap/helmfile.yaml": `templates: { small: { values: [greeter.yaml] } }
releases:
  - { name: ${name}, namespace: tools, chart: "oci://a.example/b", version: 1.0.0, ${keys} }`,
      "bootstrap/greeter.yaml": "mode: 'on'",
      ...files,
    });

  test.each([
    'values: ["{{ .Release.Name }}.yaml"]',
    "values: [{ mode: x }, { mode: 'on' }]",
    "inherit: [{ template: small }]",
  ])("from %s apply to the first install", (keys) => {
    const { releases, notes } = proposeWith(keys);
    expect(releases[0]?.values).toEqual({ mode: "on" });
    expect(notes).toContainEqual(expect.stringContaining("has other values in the helmfile"));
  });

  const reading = { "bootstrap/a.yaml.gotmpl": '{{ readFile "helmrelease.yaml" }}' };
  test.each<[string, string, Files, boolean]>([
    ["are the same", `values: [${JSON.stringify(values)}]`, {}, false],
    ["are read from the HelmRelease", "values: [a.yaml.gotmpl]", reading, false],
    ["come from another template", "values: [b.yaml.gotmpl]", {}, true],
    ["are set one by one", "set: [{ name: a, value: b }]", {}, true],
    ["have a secret", 'values: [{ a: "ref+op://a/b/c" }]', {}, true],
    ["are absent", "", {}, true],
  ])("leave the HelmRelease's if they %s", (_, keys, files, hasNote) => {
    const { releases, notes } = proposeWith(keys, files);
    expect(releases[0]?.values).toEqual(values);
    expect(notes.join().includes("gets the HelmRelease's values")).toBe(hasNote);
  });

  test("are referred to if the release has no HelmRelease", () => {
    const { releases, files } = proposeWith("values: [greeter.yaml]", {}, "lone");
    expect(releases).toMatchObject([{ name: "lone", values: { mode: "on" } }]);
    expect(files.join()).toContain("../bootstrap/greeter.yaml");
  });
});

describe("a helmfile entry that takes only CRDs", () => {
  const proposeWith = (keys: string, spec: object = {}) =>
    propose({
      [`${app}/helmrelease.yaml`]: helmRelease(spec, { namespace: "tools" }),
      "bootstrap/helmfile.d/00-crds.yaml": `releases: [{ name: greeter, ${keys} }]`,
    });

  test.each(["namespace: other", ""])("gets its HelmRelease's namespace: %j", (keys) => {
    expect(proposeWith(keys)).toMatchObject({
      releases: [{ namespace: "tools", name: "greeter", lifecycle: "crds" }],
      incompleteReleases: [],
    });
  });

  const values = { crds: { enabled: true }, ingress: { enabled: true } };
  test("gets its HelmRelease's values if all of them can be read", () => {
    expect(proposeWith("namespace: tools", { values }).releases[0]?.values).toEqual(values);
  });

  test.each([
    { kind: "Secret", name: "a" },
    { kind: "ConfigMap", name: "made-by-an-operator" },
    { kind: "ConfigMap", name: "a", targetPath: "ingress.host" },
  ])("keeps only the values about CRDs if others come from %j", (reference) => {
    const { releases } = proposeWith("namespace: tools", { values, valuesFrom: [reference] });
    expect(releases.map((release) => release.values)).toEqual([{ crds: { enabled: true } }]);
  });
});

test("a FluxInstance's manifest and its pull secret are proposed", () => {
  const { manifests, notes } = propose({
    "cluster/instance.yaml": `apiVersion: fluxcd.controlplane.io/v1
kind: FluxInstance
metadata: { name: flux, namespace: flux-system }
spec: { sync: { path: cluster, pullSecret: git } }`,
  });
  expect(manifests).toMatchObject([{ objects: [{ kind: "FluxInstance" }] }]);
  expect(notes).toContainEqual(expect.stringContaining("the Secret flux-system/git to fetch"));
});

test("the key in a flag of kustomize-controller is proposed", () => {
  const patch = "- { op: add, path: /args/-, value: --sops-age-secret=key }";
  const instance = {
    sync: { path: "cluster" },
    kustomize: { patches: [{ patch, target: { kind: "Deployment" } }] },
  };
  const { manifests } = propose({
    "cluster/instance.yaml": helmRelease({ values: { instance } }, { name: "other" }),
    "cluster/key.yaml": secret,
  });
  expect(manifests.flatMap(({ objects }) => objects.map(identityOf))).toEqual([
    "Secret/flux-system/key",
  ]);
});

test("the cluster's name selects among several helmfiles", () => {
  const { releases } = propose({
    "home/bootstrap/helmfile.yaml": "releases: [{ name: greeter, namespace: tools }]",
    "away/bootstrap/helmfile.yaml": "releases: [{ name: other, namespace: tools }]",
  });
  expect(releases.map(releaseKeyOf)).toEqual(["tools/greeter"]);
});

test("a new cluster gets default releases only for what the Flux repository lacks", () => {
  // Flux takes over a "bootstrap" release after its installation. Pulumi keeps a "managed" one.
  expect(propose(cilium, appsForNewCluster).releases).toMatchObject([
    { name: "cilium", lifecycle: "bootstrap", version: "1.2.3" },
    { name: "coredns", lifecycle: "managed" },
    { name: "flux2" },
  ]);
});

test("nothing is proposed without Flux manifests", () => {
  expect(fluxApps(project(), "home")).toMatchObject({ files: [], notes: [] });
});
