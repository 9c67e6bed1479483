/** Gets the tools and Pulumi plugins that a lab needs, and puts them on its PATH. */
import { existsSync, mkdirSync, rmSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import type { Cluster } from "../lib/config/schema.ts";
import { UserError } from "../lib/util/errors.ts";
import { packageScript, projectRoot } from "../lib/util/paths.ts";
import { installPlugins, missingPlugins } from "./install-plugins.ts";
import { ensureTools, isMissing } from "./install-tools.ts";
import { log } from "./log.ts";
import { isOnline } from "./publishers.ts";
import { labVariables, pulumiHomeOf } from "./pulumi.ts";
import { quote, writeScript } from "./shell.ts";
import { ensureSimulator, simulatorPath } from "./simulator.ts";
import type { Lab } from "./stack.ts";
import {
  etcd,
  goPlugin,
  helmCli,
  helmHelper,
  kubernetes,
  programOf,
  pulumi,
  type Tool,
  toolCache,
} from "./tools.ts";

/**
 * Downloads or builds the missing tools, links them into `<folder>/commands`, and adds that folder
 * to this process's PATH.
 *
 * @returns The names of the Pulumi plugins for which the lab's own substitutes are used.
 */
export async function prepareTools(
  folder: string,
  lab: Pick<Lab, "standIns">,
  { kubernetesVersion }: Cluster,
  talosctl: Tool,
): Promise<string[]> {
  if (process.platform !== "linux")
    throw new UserError("The lab needs Linux. Run it in a Linux container or virtual machine.");

  const tools = [pulumi(), talosctl, etcd(), helmCli(), kubernetes(kubernetesVersion)];
  const pulumiHome = pulumiHomeOf(lab);
  const plugins = missingPlugins(pulumiHome).map(({ name }) => name);
  const wanted = lab.standIns ? [] : plugins;
  const online = (wanted.length > 0 || tools.some(isMissing)) && (await isOnline());
  const downloadsPlugins = online && !lab.standIns;
  if (!downloadsPlugins) tools.push(...toolsToReplace(plugins));

  announceSetup(tools.map((tool) => tool.script?.runs ?? tool).filter(isMissing), wanted, {
    online,
  });
  await ensureTools(tools);
  await ensureSimulator();
  linkCommands(join(folder, "commands"), talosctl, kubernetesVersion);
  process.env.PATH = labVariables(folder, "").PATH;

  const replaced = await installPlugins(programOf(pulumi()), pulumiHome, {
    online: downloadsPlugins,
  });
  await ensureTools(toolsToReplace(replaced));
  return replaced.filter((name) => name !== "kubernetes" || !buildsKubernetesPlugin());
}

/** That build takes ten minutes of CPU time, so the lab has a stand-in by default. */
const buildsKubernetesPlugin = () => process.env.LAB_KUBERNETES_PLUGIN === "official";

/** Lists the Go programs that take the place of plugins which cannot be downloaded. */
function toolsToReplace(plugins: readonly string[]): Tool[] {
  // The stand-in for the Kubernetes plugin needs a helper to install releases.
  const forKubernetes = buildsKubernetesPlugin() ? goPlugin("kubernetes") : helmHelper();
  return [
    ...(plugins.includes("command") ? [goPlugin("command")] : []),
    ...(plugins.includes("kubernetes") ? [forKubernetes] : []),
  ];
}

function announceSetup(
  tools: readonly Tool[],
  plugins: readonly string[],
  { online }: { online: boolean },
): void {
  const downloads = online ? plugins.map((name) => `Pulumi's ${name} plugin`) : [];
  const builds: string[] = [];
  if (!existsSync(simulatorPath)) builds.push("the machine simulator");
  for (const { name, version, source, downloads: files } of tools)
    ((online && files.length > 0) || !source ? downloads : builds).push(`${name} ${version}`);
  for (const line of formatSetup(downloads, builds)) log(line);
}

/** Describes the one-time setup. Returns no lines if there is nothing to download or build. */
function formatSetup(downloads: readonly string[], builds: readonly string[]): string[] {
  if (downloads.length + builds.length === 0) return [];
  // On 2 cores with an empty Go cache, all eight builds together take about 17 minutes.
  const minutes = Math.ceil(downloads.length * 0.3 + builds.length * 2.1);
  return [
    `One-time setup, roughly ${minutes} min. The tools are kept in ${toolCache}.`,
    ...downloads.map((name) => `  download ${name}`),
    ...builds.map((name) => `  build ${name} with Go`),
  ];
}

function linkCommands(commands: string, talosctl: Tool, kubernetesVersion: string): void {
  mkdirSync(commands, { recursive: true, mode: 0o700 });
  const targets = {
    // A version manager's shim for Node.js would set the user's variables again.
    node: process.execPath,
    talosctl: programOf(talosctl, "talosctl"),
    // Helm 4 would lengthen the first run, so only `lab build --all` installs it.
    helm: process.env.LAB_HELM || programOf(helmCli(), "helm"),
    etcd: programOf(etcd()),
    etcdutl: programOf(etcd(), "etcdutl"),
    kubectl: programOf(kubernetes(kubernetesVersion), "kubectl"),
  };
  for (const [name, target] of Object.entries(targets)) {
    rmSync(join(commands, name), { force: true });
    symlinkSync(target, join(commands, name));
  }

  const execIfNamed = (name: "command" | "kubernetes") =>
    `[ "$plugin" != ${name} ] || exec ${quote(programOf(goPlugin(name)))} "$@"`;
  writeScript(join(commands, "phoebe-lab-plugin"), [
    "plugin=$1",
    "shift",
    execIfNamed("command"),
    ...(buildsKubernetesPlugin() ? [execIfNamed("kubernetes")] : []),
    `export NODE_COMPILE_CACHE=${quote(join(projectRoot, "node_modules/.cache/node"))}`,
    `exec node "${packageScript("lab/plugins/$plugin.ts")}" "$@"`,
  ]);
}
