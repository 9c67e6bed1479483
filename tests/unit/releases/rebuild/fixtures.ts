/** Small charts and objects, and projects that install them from a chart mirror. */
import { execFileSync } from "node:child_process";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { stringify } from "yaml";
import { readStack } from "../../../../lib/config/load.ts";
import { checkRebuild } from "../../../../lib/releases/rebuild/check.ts";
import { defaultSettings, project } from "../../../support/project.ts";

/** Builds a Kubernetes object. */
export const object = (apiVersion: string, kind: string, name: string, spec?: object) => ({
  apiVersion,
  kind,
  metadata: { name },
  spec,
});

/** Builds a workload whose image is named after it. */
export const workload = (kind: string, name: string, pod: object = {}) =>
  object(kind === "Job" ? "batch/v1" : "apps/v1", kind, name, {
    template: { spec: { containers: [{ name, image: `registry.example/${name}` }], ...pod } },
  });

/** Builds the DaemonSet of a CNI plugin. */
export const cniPlugin = (name: string) =>
  workload("DaemonSet", name, { volumes: [{ name: "cni", hostPath: { path: "/etc/cni/net.d" } }] });

/** Builds a CRD that serves v1. */
export const crd = (group: string, kind: string) =>
  object("apiextensions.k8s.io/v1", "CustomResourceDefinition", `${kind}s.${group}`.toLowerCase(), {
    group,
    names: { kind },
    versions: [{ name: "v1", served: true }],
  });

/** Encodes objects as a YAML stream. */
export const manifest = (...objects: object[]) =>
  objects.map((each) => stringify(each)).join("---\n");

/** A release and its chart. */
export interface App {
  /** Keys of its `release.yaml`. */
  readonly release?: object;
  /** Without `templates`, the mirror lacks the chart. */
  readonly templates?: string;
  readonly crds?: string;
}

/** Packs a chart into a project's `mirror` folder. */
export function packChart(root: string, name: string, version: string, app: App): void {
  const folder = project({
    [`${name}/Chart.yaml`]: stringify({ apiVersion: "v2", name, version }),
    [`${name}/templates/all.yaml`]: app.templates,
    [`${name}/crds/all.yaml`]: app.crds,
  });
  mkdirSync(join(root, "mirror"), { recursive: true });
  execFileSync("tar", ["-czf", join(root, `mirror/${name}-${version}.tgz`), "-C", folder, name]);
}

/** The settings of a stack with one node, whose charts come from the mirror. */
export const mirrored = {
  ...defaultSettings,
  nodes: defaultSettings.nodes.slice(0, 1),
  chartMirror: "mirror",
};

/** Creates a project with releases in kube-system. Talos deploys CoreDNS. */
export function projectWith(apps: Record<string, App>, files: Record<string, string> = {}): string {
  const releases = Object.entries(apps).map(([chart, { release }]) => [
    `apps/kube-system/${chart}/release.yaml`,
    stringify({
      chart,
      version: "1.0.0",
      repository: "https://helm.example",
      lifecycle: "bootstrap",
      ...release,
    }),
  ]);
  const root = project({
    "apps/kube-system/cilium/release.yaml": undefined,
    "apps/kube-system/namespace.yaml": "",
    "patches/controller/dns.yaml": "cluster: { coreDNS: { disabled: false } }",
    ...Object.fromEntries(releases),
    ...files,
  });
  for (const [name, app] of Object.entries(apps))
    if (app.templates !== undefined) packChart(root, name, "1.0.0", app);
  return root;
}

/** Checks a project. Each finding is `<severity> <path>: <detail>`, with `[<check>]` for an error. */
export async function check(root: string, settings: object = {}) {
  const stack = await readStack(root, "Pulumi.home.yaml", { ...mirrored, ...settings });
  const { verdict, summary, findings } = await checkRebuild(root, stack);
  const lines = findings.map((each) => {
    const label = each.severity === "error" ? `[${each.check}]` : each.severity;
    return `${label} ${each.path}: ${each.detail}`;
  });
  return { verdict, summary, findings: lines };
}
