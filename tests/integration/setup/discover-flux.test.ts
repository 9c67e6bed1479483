/**
 * Tests how phoebe's apps folder is generated from a Flux repository. `fluxProject` always adds the
 * HelmRelease tools/greeter, in the folder `app`. All HelmReleases use chart version 1.2.3.
 */

import { describe, expect, test } from "vitest";
import { readApps } from "../../../lib/config/apps/read.ts";
import { identityOf } from "../../../lib/config/apps/types.ts";
import { appsForNewCluster, fluxApps } from "../../../lib/setup/new-apps.ts";
import {
  type Files,
  fluxKustomization,
  fluxProject,
  helmRelease,
  joined,
  manifest,
  source,
  variable,
} from "../../unit/config/apps/flux/fixtures.ts";

const secret =
  "apiVersion: v1\nkind: Secret\nmetadata: { name: key }\nstringData: { a: op://a/b/c }";

/** Generates an apps folder from a Flux repository with these files, then writes and loads it. */
function propose(files: Files, discover = fluxApps) {
  const proposal = discover(fluxProject(files), "home");
  const written = Object.fromEntries(proposal.files.map(([path, text]) => [`talos/${path}`, text]));
  return { ...proposal, ...readApps(fluxProject({ ...files, ...written }), "apps") };
}

describe("a repository from flux bootstrap", () => {
  const inFluxSystem = (name: string) => ({ name, namespace: "flux-system" });
  const cluster = (name: string, gitSpec: object = { secretRef: { name: "git" } }) => ({
    [`clusters/${name}/flux-system/kustomization.yaml`]: "resources: [components.yaml, sync.yaml]",
    [`clusters/${name}/flux-system/components.yaml`]: joined(
      manifest("Namespace", { name: "flux-system" }),
      manifest("ConfigMap", inFluxSystem("help"), { data: { text: variable("var:=default") } }),
    ),
    [`clusters/${name}/flux-system/sync.yaml`]: joined(
      source(gitSpec, "GitRepository").replace("name: greeter", "name: flux-system"),
      fluxKustomization(
        { path: `./clusters/${name}`, sourceRef: { kind: "GitRepository", name: "flux-system" } },
        inFluxSystem("flux-system"),
      ),
    ),
    [`clusters/${name}/base.yaml`]: fluxKustomization(
      {
        path: "./base",
        targetNamespace: "kube-system",
        decryption: { secretRef: { name: "key" } },
        postBuild: { substitute: { CLUSTER: name } },
      },
      inFluxSystem("base"),
    ),
    "base/cilium.yaml": joined(
      source(),
      helmRelease({ values: { cluster: variable("CLUSTER") } }, { name: "cilium" }),
    ),
  });

  test("starts Flux after the releases, from its own manifests", () => {
    const { manifests, releases } = propose(cluster("main"), appsForNewCluster);
    expect(releases.map(({ name }) => name)).toEqual(["cilium", "coredns"]);
    expect(manifests).toMatchObject([
      {
        release: "kube-system/cilium",
        createOnly: true,
        objects: [
          { kind: "Namespace" },
          { data: { text: variable("var:=default") } },
          { kind: "GitRepository" },
          { kind: "Kustomization" },
        ],
      },
    ]);
  });

  test("refers to the Secrets that Flux needs, or names them as missing", () => {
    const { manifests, namespaces, notes } = propose({
      ...cluster("main"),
      "scripts/key.yaml": secret,
    });
    expect(manifests[0]?.objects.map(identityOf)).toEqual(["Secret/flux-system/key"]);
    expect(namespaces.map(({ name }) => name)).toContain("flux-system");
    expect(notes.filter((note) => note.includes("Secret"))).toEqual([
      expect.stringContaining("the Secret flux-system/git to fetch the repository"),
    ]);
    expect(propose(cluster("main", {})).notes.filter((note) => note.includes("Secret"))).toEqual([
      expect.stringContaining("the Secret flux-system/key to decrypt"),
    ]);
  });

  describe("a source of variables", () => {
    const settings = manifest("ConfigMap", { name: "settings" });
    const external = `apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata: { name: a }
spec: { target: { name: settings } }`;
    const withSource = (reference: object, files: Files) =>
      propose({
        ...cluster("main", {}),
        "clusters/main/more.yaml": fluxKustomization(
          { path: "./more", postBuild: { substituteFrom: [{ name: "settings", ...reference }] } },
          inFluxSystem("more"),
        ),
        "more/other.yaml": manifest("ConfigMap", inFluxSystem("other")),
        ...files,
      });
    const configMap = { kind: "ConfigMap" };

    test.each<[string, Files]>([
      ["its own Kustomization", { "more/settings.yaml": settings }],
      [
        "a child of its Kustomization",
        {
          "more/child.yaml": fluxKustomization({ path: "./child" }),
          "child/settings.yaml": settings,
        },
      ],
      ["a script", { "scripts/settings.yaml": settings }],
    ])("is created first if only %s applies it", (_, files) => {
      const { manifests, namespaces } = withSource(configMap, files);
      expect(manifests[0]?.objects.map(identityOf)).toEqual(["ConfigMap/flux-system/settings"]);
      expect(namespaces.map(({ name }) => name)).toContain("flux-system");
    });

    test.each<[string, object, Files]>([
      ["it is optional", { ...configMap, optional: true }, {}],
      ["a parent applies it", configMap, { "clusters/main/settings.yaml": settings }],
      ["a sibling's operator creates it", { kind: "Secret" }, { "base/external.yaml": external }],
    ])("is left to Flux if %s", (_, reference, files) => {
      const proposal = withSource(reference, files);
      expect([proposal.files, proposal.notes].join()).not.toContain("settings");
    });

    test("is named if no file has it", () => {
      expect(
        withSource({ kind: "Secret" }, { "more/external.yaml": external }).notes,
      ).toContainEqual(
        expect.stringContaining("the Secret flux-system/settings to substitute variables"),
      );
    });
  });

  test("with several clusters needs --flux-path, unless one has the cluster's name", () => {
    const files = { ...cluster("main"), ...cluster("test") };
    expect(() => propose(files)).toThrow("--flux-path ../clusters/main");
    const chosen = propose(files, (root, name) => fluxApps(root, name, undefined, "clusters/test"));
    expect(chosen.releases[0]?.values).toEqual({ cluster: "test" });
    const named = propose({ ...files, ...cluster("home") });
    expect(named.releases[0]?.values).toEqual({ cluster: "home" });
  });
});

describe("a repository with FluxInstances", () => {
  const instance = (name: string, path: string) =>
    JSON.stringify({
      apiVersion: "fluxcd.controlplane.io/v1",
      kind: "FluxInstance",
      metadata: { name, namespace: "flux-system" },
      spec: { sync: { kind: "GitRepository", path } },
    });
  const applying = (path: string, spec: object = {}) =>
    fluxKustomization({ path, ...spec }, { name: path.replaceAll("/", "-") });
  const cilium = joined(source(), helmRelease({}, { name: "cilium", namespace: "cilium" }));
  const at = (folder: string) => (root: string, name: string) =>
    fluxApps(root, name, undefined, folder);
  const objectsOf = ({ manifests }: ReturnType<typeof propose>) =>
    manifests.flatMap(({ objects }) => objects);

  test.each([
    ["that Flux applies", "[cilium.yaml, photos/ks.yaml]"],
    ["that is switched off", "[cilium.yaml]"],
  ])("takes an app %s, and that lists its own ks.yaml, for no cluster", (_, resources) => {
    const { summary } = propose({
      "instance.yaml": instance("flux", "main"),
      "main/kustomization.yaml": `resources: ${resources}`,
      "main/cilium.yaml": cilium,
      "main/photos/ks.yaml": applying("main/photos"),
      "main/photos/kustomization.yaml": "resources: [ks.yaml]",
    });
    expect(summary).toEqual(["Read 1 of 1 bootstrap release."]);
  });

  const cluster = (name: string) => ({
    [`clusters/${name}/ks.yaml`]: applying(`${name}-apps`, {
      postBuild: { substitute: { FOLDER: `clusters/${name}` } },
    }),
    [`${name}-apps/instance.yaml`]: instance(name, variable("FOLDER")),
    [`bootstrap/${name}/key.yaml`]: secret.replace("name: key", `name: ${name}`),
  });

  test.each(["one", "two"])("gives the cluster %s only its own instance and Secrets", (name) => {
    const proposal = propose({ ...cluster("one"), ...cluster("two") }, at(`clusters/${name}`));
    expect(objectsOf(proposal)).toMatchObject([
      { kind: "Secret", metadata: { name } },
      { kind: "FluxInstance", spec: { sync: { path: `clusters/${name}` } } },
    ]);
  });

  test("finds a release's Namespace outside the folder of the apps", () => {
    const labels = { "pod-security.kubernetes.io/enforce": "privileged" };
    const proposal = propose({
      "main/instance.yaml": instance("flux", "main"),
      "main/ks.yaml": applying("apps/cilium/app"),
      "main/namespace.yaml": manifest("Namespace", { name: "cilium", labels }),
      "apps/cilium/app/hr.yaml": cilium,
    });
    expect(objectsOf(proposal)[0]).toMatchObject({ metadata: { name: "cilium", labels } });
  });

  test("creates no second Secret where a controller copies the first", () => {
    const annotations = { "reflector.v1.k8s.emberstack.com/reflection-auto-enabled": "true" };
    const substituteFrom = [{ kind: "Secret", name: "vars" }];
    const proposal = propose({
      "main/instance.yaml": instance("flux", "main"),
      "main/ks.yaml": applying("other", { postBuild: { substituteFrom } }),
      "other/a.yaml": manifest("ConfigMap", { name: "a" }),
      "bootstrap/kustomization.yaml": "{ namespace: system, resources: [vars.yaml] }",
      "bootstrap/vars.yaml": manifest("Secret", { name: "vars", annotations }),
    });
    const secrets = objectsOf(proposal).filter(({ kind }) => kind === "Secret");
    expect(secrets.map(identityOf)).toEqual(["Secret/system/vars"]);
  });
});
