import { relative } from "node:path";
import pMap from "p-map";
import { Talos } from "../../lib/clients/talos/client.ts";
import { checkTools } from "../../lib/config/check-tools.ts";
import { readStack } from "../../lib/config/load.ts";
import { readSecretsFile } from "../../lib/config/secrets/bundle.ts";
import { readStackFile, stackFiles } from "../../lib/config/settings.ts";
import type { NewStack } from "../../lib/setup/new-stack.ts";
import { assertProjectFits } from "../../lib/setup/project.ts";
import { defaultVersions } from "../../lib/setup/tool-releases.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import { isOlder, truncateToMinor } from "../../lib/util/versions.ts";
import { installIfMissing } from "../install.ts";
import { createStack } from "../next-steps.ts";
import { printToStderr } from "../print.ts";
import { discoverMachines } from "./discover.ts";
import { formatInitSteps, formatMachine, formatNewStack, warnOfNewerTalos } from "./format.ts";
import { inspectMachine } from "./inspect.ts";
import { askQuestions, type InitOptions } from "./questions.ts";
import { parseStackName, writeNewStack } from "./write.ts";

/** `phoebe init`: writes a stack for machines in maintenance mode, without changing them. */
export async function init(targets: readonly string[], options: InitOptions): Promise<void> {
  // Check these before the scan, which takes a while.
  assertProjectFits(projectRoot);
  if (options.stack) parseStackName(options.stack);
  const secrets = options.secrets && relative(projectRoot, options.secrets);
  if (secrets) readSecretsFile(projectRoot, secrets);
  const versions = newestVersions(projectRoot);
  await checkTools(["talosctl"], versions.talosVersion);

  // Maintenance mode needs no credentials.
  const talos = new Talos({ ca: "", crt: "", key: "" });
  printToStderr(`Looking for machines at ${targets.join(", ")}`);
  const machines = await pMap(
    await discoverMachines(talos, targets),
    (address) => inspectMachine(talos, address, versions.talosContract),
    { concurrency: 2 },
  );
  console.log(`\n${machines.map(formatMachine).join("\n\n")}\n`);

  const stack = { ...(await askQuestions(machines, options)), versions, secrets };
  const preparation = await installIfMissing(projectRoot);
  await writeNewStack(stack);

  const file = `Pulumi.${stack.name}.yaml`;
  const { warnings } = await readStack(projectRoot, file, readStackFile(projectRoot, file));
  const chosen = stack.nodes.map(({ machine }) => machine);
  for (const warning of [...warnings, ...warnOfNewerTalos(chosen, versions.talosVersion)])
    printToStderr(`Warning: ${warning}`);
  console.log(`\n${formatNewStack(stack)}`);
  console.log(`\n${formatInitSteps([...preparation, ...createStack(projectRoot, stack.name)])}`);
}

/**
 * Returns the newest versions that the project's stacks declare. For a project without stacks, it
 * returns phoebe's defaults.
 */
function newestVersions(root: string): NewStack["versions"] {
  const stacks = [...stackFiles(root).values()].map(
    (file) => readStackFile(root, file) as Omit<NewStack["versions"], "talosContract">,
  );
  if (stacks.length === 0)
    stacks.push({
      talosVersion: defaultVersions.talos,
      kubernetesVersion: defaultVersions.kubernetes,
    });
  const newest = (versions: string[]) => versions.reduce((a, b) => (isOlder(a, b) ? b : a));
  const talosVersion = newest(stacks.map((stack) => stack.talosVersion));
  const kubernetesVersion = newest(
    stacks
      .filter((stack) => stack.talosVersion === talosVersion)
      .map((stack) => stack.kubernetesVersion),
  );
  return { talosVersion, talosContract: truncateToMinor(talosVersion), kubernetesVersion };
}
