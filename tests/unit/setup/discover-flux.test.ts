/**
 * Tests how phoebe's apps folder is generated from a Flux repository. `fluxProject` always adds the
 * HelmRelease tools/greeter, in the folder `app`. All HelmReleases use chart version 1.2.3.
 */
import { expect, test } from "vitest";
import { readApps } from "../../../lib/config/apps/read.ts";
import { identityOf, releaseKeyOf } from "../../../lib/config/apps/types.ts";
import { appsForNewCluster, fluxApps } from "../../../lib/setup/new-apps.ts";
import { project } from "../../project.ts";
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
  const { releases, files, notes } = propose(repositoryFiles);
  expect(releases).toMatchObject([
    { name: "monitor", lifecycle: "crds" },
    { name: "cilium", cni: true, version: "1.2.3" },
    { name: "greeter", after: ["kube-system/cilium"] },
    { name: "flux", after: ["tools/greeter"] },
  ]);
  expect(files.join()).not.toContain("1.2.3");
  expect(notes).toEqual([expect.stringContaining("4 of 4")]);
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
  expect(namespaces).toEqual([]);
  expect(references[0]?.file).toBe("../bootstrap/age.yaml");
});

test("an unreadable release is reported, and its dependents keep their order", () => {
  const broken = helmRelease({ values: { a: variable("DOMAIN") } });
  const { releases, notes } = propose({ ...repositoryFiles, [`${app}/helmrelease.yaml`]: broken });
  expect(notes).toContainEqual(expect.stringMatching(/tools\/greeter is left out.*DOMAIN/s));
  expect(releases.at(-1)).toMatchObject({ name: "flux", after: ["kube-system/cilium"] });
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
