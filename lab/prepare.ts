/** Gets the tools and Pulumi plugins that a lab needs, and puts them on its PATH. */
import { existsSync, mkdirSync, rmSync, statSync, symlinkSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";
import { UserError } from "../clients/errors.ts";
import { packageScript, projectRoot } from "../config/paths.ts";
import { pulumiHome } from "./pulumi.ts";
import { quote, writeScript } from "./shell.ts";
import {
  buildMachines,
  cache,
  ensure,
  etcd,
  helm,
  helmCli,
  isOnline,
  kubernetes,
  machines,
  programOf,
  pulumi,
  say,
  talosctl,
} from "./tools.ts";

/** Says what is missing and how long it takes, gets it, and fills `<folder>/commands`. */
export async function prepareTools(folder: string, kubernetesVersion: string): Promise<void> {
  if (process.platform !== "linux")
    throw new UserError("The lab needs Linux. Run it in a Linux container or virtual machine.");

  await installOfflinePlugins();
  const tools = [pulumi(), talosctl(), etcd(), helmCli(), kubernetes(kubernetesVersion)];
  if (isOfflinePlugin(pluginOf("@pulumi/kubernetes").path)) tools.push(helm());

  await announceMissing(tools);
  await Promise.all([buildMachines(), ensure(tools)]);
  linkCommands(join(folder, "commands"), kubernetesVersion);

  // Only a downloaded Pulumi comes with its language host.
  const languageHost = programOf(pulumi(), "pulumi-language-nodejs");
  if (!existsSync(languageHost)) writeOfflinePlugin(languageHost, "nodejs");
}

async function announceMissing(tools: Parameters<typeof ensure>[0]): Promise<void> {
  const missing = tools.filter((tool) => !existsSync(dirname(programOf(tool))));
  const canDownload = missing.length > 0 && (await isOnline());
  const downloads: string[] = [];
  const builds = existsSync(machines) ? [] : ["the machine simulator"];
  for (const { name, version, releases } of missing)
    (canDownload && releases.length > 0 ? downloads : builds).push(`${name} ${version}`);
  for (const line of formatSetup(downloads, builds)) say(line);
}

/** Describes the one-time setup. Returns no lines if there is nothing to download or build. */
export function formatSetup(downloads: readonly string[], builds: readonly string[]): string[] {
  if (downloads.length + builds.length === 0) return [];
  // Builds take about 2 minutes each on 2 cores with an empty Go cache.
  const minutes = Math.ceil(downloads.length * 0.3 + builds.length * 2);
  return [
    `One-time setup, roughly ${minutes} min. The tools are kept in ${cache}.`,
    ...downloads.map((name) => `  download ${name}`),
    ...builds.map((name) => `  build ${name} with Go`),
  ];
}

function linkCommands(commands: string, kubernetesVersion: string): void {
  mkdirSync(commands, { recursive: true, mode: 0o700 });
  const targets = {
    talosctl: programOf(talosctl()),
    helm: programOf(helmCli(), "helm"),
    etcd: programOf(etcd()),
    etcdutl: programOf(etcd(), "etcdutl"),
    kubectl: programOf(kubernetes(kubernetesVersion), "kubectl"),
  };
  for (const [name, target] of Object.entries(targets)) {
    rmSync(join(commands, name), { force: true });
    symlinkSync(target, join(commands, name));
  }

  writeScript(join(commands, "phoebe"), [`exec node ${quote(packageScript("cli/main.ts"))} "$@"`]);
  writeScript(join(commands, "phoebe-lab-plugin"), [
    "plugin=$1",
    "shift",
    `export NODE_COMPILE_CACHE=${quote(join(projectRoot, "node_modules/.cache/node"))}`,
    `exec node "${packageScript("lab/plugins/$plugin.ts")}" "$@"`,
  ]);
}

/** Pulumi downloads the official plugins itself. Without internet, `lab/plugins` stands in. */
async function installOfflinePlugins(): Promise<void> {
  const missing = ["@pulumiverse/talos", "@pulumi/kubernetes", "@pulumi/command"]
    .map(pluginOf)
    .filter(({ path }) => !existsSync(dirname(path)));
  if (missing.length === 0) return;
  if (await isOnline())
    say(`Pulumi will download its plugins: ${missing.map(({ name }) => name).join(", ")}`);
  else for (const { name, path } of missing) writeOfflinePlugin(path, name);
}

/** The plugin that an SDK package asks for, and where Pulumi looks for its executable. */
function pluginOf(sdk: string): { name: string; path: string } {
  const { name, version } = createRequire(import.meta.url)(`${sdk}/package.json`).pulumi;
  return {
    name,
    path: join(pulumiHome, `plugins/resource-${name}-v${version}/pulumi-resource-${name}`),
  };
}

/** Projects share these scripts, so each finds its project's plugin through the lab's PATH. */
function writeOfflinePlugin(path: string, plugin: string): void {
  writeScript(path, [`exec phoebe-lab-plugin ${plugin} "$@"`]);
}

/** An offline plugin is a two-line script, and an official one is a large binary. */
const isOfflinePlugin = (path: string) => existsSync(path) && statSync(path).size < 1000;
