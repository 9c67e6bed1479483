/** A git repository with Flux manifests in `apps/` and a project in `talos/`. */
import { join } from "node:path";
import { stringify } from "yaml";
import { readApps } from "../../../../../lib/config/apps/read.ts";
import { git, project } from "../../../../support/project.ts";

/** File contents by path. `undefined` omits a default file. */
export type Files = Record<string, string | undefined>;

/** The folder of the release tools/greeter. */
export const app = "apps/tools/greeter/app";

/** Returns the YAML of a HelmRelease whose chart is the OCIRepository "greeter". */
export const helmRelease = (spec: object = {}, metadata: object = {}) =>
  stringify({
    apiVersion: "helm.toolkit.fluxcd.io/v2",
    kind: "HelmRelease",
    metadata: { name: "greeter", ...metadata },
    spec: { chartRef: { kind: "OCIRepository", name: "greeter" }, ...spec },
  });

/** The `spec` of the OCIRepository "greeter". */
export const ociChart = { url: "oci://registry.example/charts/greeter", ref: { tag: "1.2.3" } };

/** Returns the YAML of a source called "greeter". */
export const source = (spec: object = {}, kind = "OCIRepository") =>
  stringify({
    apiVersion: "source.toolkit.fluxcd.io/v1",
    kind,
    metadata: { name: "greeter" },
    spec: { ...(kind === "OCIRepository" && ociChart), ...spec },
  });

/** Returns the YAML of a Flux Kustomization, by default for `app`. */
export const fluxKustomization = (spec: object = {}, metadata: object = {}) =>
  stringify({
    apiVersion: "kustomize.toolkit.fluxcd.io/v1",
    kind: "Kustomization",
    metadata: { name: "sync", ...metadata },
    spec: { path: `./${app}`, sourceRef: { name: "flux-system" }, ...spec },
  });

/** Returns the YAML of a core object such as a ConfigMap. */
export const manifest = (kind: string, metadata: object, rest: object = {}) =>
  stringify({ apiVersion: "v1", kind, metadata, ...rest });

/** Joins documents into one file. */
export const joined = (...documents: string[]) => documents.join("---\n");

/** Returns a reference to a post-build variable. */
export const variable = (expression: string) => `\${${expression}}`;

/** Creates the repository, and returns the project's folder. */
export function fluxProject(files: Files = {}): string {
  const gitRoot = project({
    "apps/kube-system/cilium/release.yaml": undefined,
    "talos/Pulumi.yaml": "",
    "apps/tools/sources.yaml": source(),
    [`${app}/helmrelease.yaml`]: helmRelease(),
    ...files,
  });
  git(gitRoot, "init", "--quiet");
  return join(gitRoot, "talos");
}

/** Reads a project's apps, and throws the causes of whatever cannot be evaluated. */
export function readEvaluatedApps(root: string) {
  const apps = readApps(root, "apps");
  const causes = new Set(apps.unevaluated.flatMap(({ causes }) => causes));
  if (causes.size > 0) throw new Error([...causes].join("\n"));
  return apps;
}
