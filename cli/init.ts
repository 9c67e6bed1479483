import { relative } from "node:path";
import pMap from "p-map";
import { Talosctl } from "../clients/talosctl.ts";
import { checkTools } from "../config/check-tools.ts";
import { locateInRepository } from "../config/git.ts";
import { readStack } from "../config/load.ts";
import type { NewStack } from "../config/new-stack.ts";
import { packageRoot, projectRoot } from "../config/paths.ts";
import { assertProjectFits } from "../config/project.ts";
import { readSecretsFile } from "../config/secrets.ts";
import { readStackFile, stackFiles } from "../config/stack-config.ts";
import { isOlder, truncateToMinor } from "../config/versions.ts";
import type { Integration } from "./ci/definition.ts";
import { discoverMachines } from "./init/discover.ts";
import { formatInitSteps, formatMachine, formatSummary } from "./init/format.ts";
import { inspectMachine } from "./init/inspect.ts";
import { askQuestions, type InitOptions } from "./init/questions.ts";
import { parseStackName, writeNewStack } from "./init/write.ts";
import { integrate } from "./integrate.ts";

/** `phoebe init`: writes a stack for machines in maintenance mode, without changing them. */
export async function init(
  targets: readonly string[],
  options: InitOptions & { readonly with?: readonly Integration[] },
): Promise<void> {
  // Check these before the scan, which takes a while.
  assertProjectFits(projectRoot);
  if (options.with) locateInRepository(projectRoot);
  if (options.stack) parseStackName(options.stack);
  const secrets = options.secrets && relative(projectRoot, options.secrets);
  if (secrets) readSecretsFile(projectRoot, secrets);
  const versions = newestVersions(projectRoot);
  await checkTools(["talosctl"], versions.talosVersion);

  // Maintenance mode needs no credentials.
  const talos = new Talosctl({ ca: "", crt: "", key: "" });
  console.error(`Looking for machines at ${targets.join(", ")}`);
  const machines = await pMap(
    await discoverMachines(talos, targets),
    (address) => inspectMachine(talos, address, versions.talosContract),
    { concurrency: 2 },
  );
  console.log(`\n${machines.map(formatMachine).join("\n\n")}\n`);

  const stack = { ...(await askQuestions(machines, options)), versions, secrets };
  await writeNewStack(stack);
  if (options.with) await integrate(options.with, { stack: stack.name });

  const file = `Pulumi.${stack.name}.yaml`;
  const { warnings } = await readStack(projectRoot, file, readStackFile(projectRoot, file));
  for (const warning of warnings) console.error(`Warning: ${warning}`);
  console.log(`\n${formatSummary(stack)}\n\n${formatInitSteps(stack.name)}`);
}

/**
 * Returns the newest versions that the project's stacks declare. For a project without stacks, it
 * returns those in phoebe's own `Pulumi.lab.yaml`.
 */
function newestVersions(root: string): NewStack["versions"] {
  const stacks = [...stackFiles(root).values()].map(
    (file) => readStackFile(root, file) as Omit<NewStack["versions"], "talosContract">,
  );
  if (stacks.length === 0) return newestVersions(packageRoot);
  const newest = (versions: string[]) => versions.reduce((a, b) => (isOlder(a, b) ? b : a));
  const talosVersion = newest(stacks.map((stack) => stack.talosVersion));
  const kubernetesVersion = newest(
    stacks
      .filter((stack) => stack.talosVersion === talosVersion)
      .map((stack) => stack.kubernetesVersion),
  );
  // `talosContract` is the Talos minor version that machine configs are generated for.
  return { talosVersion, talosContract: truncateToMinor(talosVersion), kubernetesVersion };
}
