/**
 * Installs Pulumi's official plugins. One that cannot be downloaded is replaced by its stand-in
 * from `lab/plugins`, or by a program from `lab/tools`.
 */
import {
  existsSync,
  mkdirSync,
  mkdtempDisposableSync,
  renameSync,
  rmSync,
  statSync,
} from "node:fs";
import { dirname, join } from "node:path";
import { argv } from "../lib/clients/arguments.ts";
import { ProgramError, runProgram } from "../lib/clients/process.ts";
import { log, withStatus } from "./log.ts";
import { requirePackage } from "./project.ts";
import { writeScript } from "./shell.ts";

/** The `pulumi` entry in an SDK's package.json. */
interface Plugin {
  readonly name: string;
  readonly version: string;
  readonly server?: string;
}

const sdks = ["@pulumiverse/talos", "@pulumi/kubernetes", "@pulumi/command"];

const executableOf = (home: string, { name, version }: Plugin) =>
  join(home, `plugins/resource-${name}-v${version}/pulumi-resource-${name}`);

/** Whether an official plugin is at a path. It is a large binary; a stand-in is a tiny script. */
const isOfficial = (path: string) => existsSync(path) && statSync(path).size > 1000;

/** The resource plugins whose official build is not in the `PULUMI_HOME` folder `home`. */
export function missingPlugins(home: string): Plugin[] {
  return sdks
    .map((sdk): Plugin => requirePackage(`${sdk}/package.json`).pulumi)
    .filter((plugin) => !isOfficial(executableOf(home, plugin)));
}

/**
 * Provides every plugin. Stand-ins for resource plugins are replaced once a download succeeds.
 *
 * @param pulumi - The path of Pulumi's executable.
 * @returns The names of the plugins that are stand-ins.
 */
export async function installPlugins(
  pulumi: string,
  home: string,
  { online }: { readonly online: boolean },
): Promise<string[]> {
  if (online)
    await Promise.all(missingPlugins(home).map((plugin) => download(pulumi, home, plugin)));

  const standIns = new Map(
    missingPlugins(home).map((plugin) => [plugin.name, executableOf(home, plugin)]),
  );
  // A Pulumi that was built from source has no language host.
  const languageHost = join(dirname(pulumi), "pulumi-language-nodejs");
  if (!isOfficial(languageHost)) standIns.set("nodejs", languageHost);

  // All projects share these scripts, so they cannot hold a project's path. Each lab puts its own
  // `phoebe-lab-plugin` launcher on PATH instead.
  for (const [name, path] of standIns)
    if (!existsSync(path)) writeScript(path, [`exec phoebe-lab-plugin ${name} "$@"`]);
  return [...standIns.keys()];
}

/** Downloads into a temporary home, so that a failure leaves a working stand-in in place. */
async function download(pulumi: string, home: string, plugin: Plugin): Promise<void> {
  const { name, version, server } = plugin;
  mkdirSync(join(home, "plugins"), { recursive: true, mode: 0o700 });
  using temporary = mkdtempDisposableSync(join(home, "download-"));
  const source = server ? argv`--server ${server}` : undefined;
  const args = argv`plugin install resource ${name} ${version} ${source}`;
  const env = { ...process.env, PULUMI_HOME: temporary.path, PULUMI_SKIP_UPDATE_CHECK: "true" };
  try {
    await withStatus(`Downloading the ${name} plugin`, `Downloaded the ${name} plugin`, () =>
      runProgram(pulumi, args, { env, timeout: 900 }),
    );
    const target = dirname(executableOf(home, plugin));
    rmSync(target, { recursive: true, force: true });
    renameSync(dirname(executableOf(temporary.path, plugin)), target);
  } catch (error) {
    if (!(error instanceof ProgramError)) throw error;
    log(`Could not download the ${name} plugin: ${error.message}`);
  }
}
