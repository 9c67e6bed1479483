/** The acceptance test's command line. */
import { Command } from "commander";
import { decodeSetting } from "../../lib/config/schema.ts";
import { readStackFile } from "../../lib/config/settings.ts";
import { UserError } from "../../lib/util/errors.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import { truncateToMinor } from "../../lib/util/versions.ts";

/** The parsed options of {@link command}. */
export interface Options {
  readonly disk?: readonly string[];
  readonly dataDisk?: readonly string[];
  readonly set?: readonly string[];
  readonly toSchematic?: string;
  readonly toTalos?: string;
  readonly toKubernetes?: string;
  readonly power?: string;
  readonly skip?: readonly string[];
  readonly continue?: boolean;
}

/** Values of the stack file, by key without the `phoebe:` prefix. */
export type Settings = Readonly<Record<string, unknown>>;

const collect = (value: string, previous: readonly string[] = []) => [...previous, value];

/** The arguments and help text, without an action. */
export const command = new Command("npm run acceptance --")
  .showHelpAfterError()
  .description(
    "Creates, reconfigures and upgrades a cluster on machines in Talos maintenance mode. " +
      "THIS ERASES THEIR DISKS.",
  )
  .argument(
    "<addresses...>",
    "the machines' IP addresses: the first three form the control plane, or the first one if fewer",
  )
  .option("--disk <device>", "the install disk, if a machine has several (repeatable)", collect)
  .option("--data-disk <device>", "a second disk, which gets a data volume (repeatable)", collect)
  .option("--set <key=value>", "a stack setting, such as nodeTimeout=3600 (repeatable)", collect)
  .option("--to-schematic <file>", "the schematic to change to (default: adds util-linux-tools)")
  .option("--to-talos <version>", "the Talos version to upgrade to")
  .option("--to-kubernetes <version>", "the Kubernetes version to upgrade to")
  .option("--power <script>", "end with a power cut, by running <script> off|on <address>")
  .option("--skip <step>", "skip a step (repeatable)", collect)
  .option("--continue", "resume the last run after its last passed step");

/**
 * Returns the versions in Pulumi.lab.yaml and a long timeout, overridden by the values of `--set`.
 * The contract is that of the first Talos version.
 *
 * @throws {UserError} If a value is malformed, or sets a key that the test generates.
 */
export function readSettings(assignments: readonly string[] = []): Settings {
  const { talosVersion, kubernetesVersion } = readStackFile(projectRoot, "Pulumi.lab.yaml");
  const overrides = Object.fromEntries(assignments.map(parseAssignment));
  const talosContract = truncateToMinor(String(overrides.talosVersion ?? talosVersion));
  return { talosVersion, talosContract, kubernetesVersion, nodeTimeout: 1800, ...overrides };
}

function parseAssignment(assignment: string): [string, unknown] {
  const [, key, value = ""] = /^(?:phoebe:)?(\w+)=(.*)$/s.exec(assignment) ?? [];
  if (!key)
    throw new UserError(`--set ${assignment}: expected <key>=<value>, such as nodeTimeout=3600.`);
  if (["nodes", "secrets"].includes(key))
    throw new UserError(`--set ${key}: the test generates this setting. Remove the option.`);
  return [key, decodeSetting(key, value)];
}
