/** Quoted runs of the `phoebe` executable on the guides' examples. The charts are stand-ins. */
import { chmodSync, cpSync, globSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { stringify } from "yaml";
import { packStandIn } from "../../../lab/chart-mirror.ts";
import { findTool } from "../../../lib/clients/tools.ts";
import { readApps } from "../../../lib/config/apps/read.ts";
import { generateSecrets } from "../../../lib/config/machines/generate.ts";
import { git, secretsFile, stackFile } from "../../support/project.ts";
import { cliProject } from "../../unit/cli/phoebe.ts";
import { helmRelease, joined, source } from "../../unit/config/apps/flux/fixtures.ts";
import { exampleIn, read } from "../../unit/docs/pages.ts";
import {
  crd,
  manifest,
  mirrored,
  packChart,
  workload,
} from "../../unit/releases/rebuild/fixtures.ts";

type Project = ReturnType<typeof cliProject>;

async function outputOf(run: ReturnType<Project["run"]>): Promise<string> {
  const { stdout, stderr, exitCode } = await run;
  expect({ exitCode, stderr }, stdout).toEqual({ exitCode: 0, stderr: "" });
  return stdout;
}

/** Creates a git repository with a project in `talos/`, which is `root`. */
function repository(files: Record<string, string> = {}) {
  const settings = { ...mirrored, talosContract: "v1.14", schematic: undefined };
  const defaults = {
    "talos/Pulumi.yaml": "name: infra\nruntime: nodejs\n",
    "talos/Pulumi.home.yaml": stackFile(settings),
    "talos/talsecret.yaml": secretsFile,
    "talos/patches/.gitkeep": "",
  };
  const helm = `exec ${findTool("helm")} "$@"`;
  const kubectl = `exec ${findTool("kubectl")} "$@"`;
  const { root: gitRoot, runIn } = cliProject({ ...defaults, ...files }, { helm, kubectl });
  git(gitRoot, "init", "--quiet");
  const root = join(gitRoot, "talos");
  return { gitRoot, root, run: (...args: string[]) => runIn(root, ...args) };
}

/** Checks the apps that `phoebe init` starts with. `files` replace theirs. */
function checkStarterApps(files: Record<string, string> = {}): Promise<string> {
  const starter = globSync("apps/**/*.yaml").map((file) => [`talos/${file}`, read(file)]);
  const project = repository({ ...Object.fromEntries(starter), ...files });
  const { root } = project;
  for (const release of readApps(root, "apps").releases) packStandIn(join(root, "mirror"), release);
  return outputOf(project.run("validate", "--rebuild"));
}

/** Checks a release that refers to a HelmRelease, which the starter's Kustomization applies. */
function checkFluxRepository(): Promise<string> {
  const sync = "apps/flux-system/flux2/after/sync.yaml";
  const [, commentedOut = ""] = /^(#---.*)/ms.exec(read(sync)) ?? [];
  const rootSync = commentedOut.replace(/^#/gm, "");
  return checkStarterApps({
    [`talos/${sync}`]: rootSync,
    "talos/apps/tools/greeter/release.yaml": "helmRelease: ../kubernetes/tools/greeter.yaml",
    "kubernetes/tools/greeter.yaml": joined(
      source({ url: "oci://registry.example/sample" }),
      helmRelease(),
    ),
  });
}

function checkArgoCd(): Promise<string> {
  const { gitRoot, root, run } = repository();
  cpSync("docs/examples/argo-cd", gitRoot, { recursive: true });
  // Like the real chart, the stand-in has its CRDs in templates.
  const templates = manifest(crd("argoproj.io", "Application"), workload("Deployment", "argocd"));
  for (const release of readApps(root, "apps").releases) {
    if (release.cni) packStandIn(join(root, "mirror"), release);
    else packChart(root, release.chart, release.version, { templates });
  }
  return outputOf(run("validate", "--rebuild"));
}

function validateApp(): Promise<string> {
  const release = exampleIn("add-an-app", "chart: coredns");
  return outputOf(cliProject({ "apps/kube-system/coredns/release.yaml": release }).run("validate"));
}

async function checkSecrets(): Promise<string> {
  const secrets = stringify(await generateSecrets("v1.14"));
  const project = cliProject({ "talsecret.yaml": secrets });
  chmodSync(join(project.root, "talsecret.yaml"), 0o600);
  return outputOf(project.run("validate", "--secrets", "--stack", "home"));
}

/** The runs, by the name that follows `quote:` in a page. */
export const projectRuns = {
  "new app": validateApp,
  "validate secrets": checkSecrets,
  rebuild: checkStarterApps,
  "rebuild with Flux": checkFluxRepository,
  "rebuild with Argo CD": checkArgoCd,
};
