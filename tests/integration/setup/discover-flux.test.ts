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
