/**
 * Resolves the settings that only Pulumi can read: `secure:` values, ESC environments, and what
 * the program has recorded for `from-program`. All others are read from the files, so that validation
 * needs no backend.
 */

import { basename, join } from "node:path";
import { type Arguments, argv } from "../clients/arguments.ts";
import { runProgram } from "../clients/process.ts";
import { commandLine } from "../util/command-line.ts";
import { formatKeyPath } from "../util/config-error.ts";
import { UserError } from "../util/errors.ts";
import { docLink, projectRoot } from "../util/paths.ts";
import { registerSecrets } from "../util/redact.ts";
import { isMapping } from "../util/values.ts";
import {
  listMissingValues,
  machinesRecord,
  usesProgram,
  valuesIn,
  withProgramValues,
} from "./from-program.ts";
import { type PulumiState, recordIn } from "./pulumi-state.ts";
import {
  readStackConfig,
  type Settings,
  type StackConfig,
  secureValuesIn,
  settingsFrom,
  stackFiles,
} from "./settings.ts";

/** A stack's name and file. */
export interface StackRef {
  /** As Pulumi takes it, possibly qualified: `home` or `org/project/home`. */
  readonly name: string;
  /** The stack file, relative to the project. */
  readonly file: string;
}

/** A stack's settings, including its decrypted and ESC values. */
export interface ResolvedSettings {
  readonly settings: Settings;
  /** The decrypted values, which the output filter already knows. */
  readonly secrets: readonly string[];
}

/** Runs Pulumi in a project folder, and returns its standard output. */
export async function runPulumi(root: string, args: Arguments): Promise<string> {
  try {
    return await runProgram("pulumi", argv`${args} --non-interactive --cwd ${root}`);
  } catch (error) {
    if (error instanceof UserError) error.message = withPulumiAdvice(error.message);
    throw error;
  }
}

/** Adds what to do to Pulumi's errors about a missing stack and an incorrect passphrase. */
export function withPulumiAdvice(message: string): string {
  const [, stack] = /no stack named '([\w./-]+)' found/.exec(message) ?? [];
  // Without a stack file, the name is more likely a typo.
  if (stack && stackFiles(projectRoot).has(basename(stack))) {
    return (
      `Pulumi's backend has no state for the stack ${stack}.\n` +
      "If you keep that state elsewhere, log in there.\n" +
      "To start a new state, into which the next run adopts a running cluster, run:\n" +
      // Pulumi refuses a name without --stack if PULUMI_OPTION_STACK is set.
      `  pulumi stack select --create --stack ${stack}`
    );
  }
  if (!message.includes("incorrect passphrase")) return message;
  return (
    `${message}\nSet PULUMI_CONFIG_PASSPHRASE to the passphrase that was chosen at pulumi stack ` +
    "init.\nIf you use PULUMI_CONFIG_PASSPHRASE_FILE instead, check that file."
  );
}

/**
 * Reads a stack's state from Pulumi's backend. It decrypts nothing, and so needs no passphrase.
 *
 * @throws {UserError} If the backend does not have the stack, or cannot be read.
 */
export async function exportState(root: string, stack: string): Promise<PulumiState> {
  const { deployment } = JSON.parse(await runPulumi(root, argv`stack export --stack ${stack}`));
  const { resources = [], pending_operations: pending = [] } = deployment ?? {};
  return { stack, resources, isBusy: pending.length > 0 };
}

/** Whether a stack has `secure:` values or an ESC environment. */
export const needsPulumi = (config: StackConfig) => listUnresolved(config).length > 0;

/**
 * Returns the settings that `pulumi up` would see. It runs Pulumi only if it has to.
 *
 * @throws {UserError} If Pulumi fails, as it does without a backend, or its state lacks a value that
 *   comes from the program.
 */
export async function resolveSettings(
  stack: StackRef,
  root = projectRoot,
): Promise<ResolvedSettings> {
  const { settings, secrets } = await decryptSettings(stack, root);
  if (!usesProgram(settings)) return { settings, secrets };

  const withoutState =
    `If the state is lost, replace each from-program in ${stack.file} with its value.\n` +
    `See ${docLink("guides/extend-the-program.md#if-the-state-is-lost")}.`;
  const state = await exportState(root, stack.name).catch((error: unknown) => {
    if (!(error instanceof UserError)) throw error;
    const lead = "The stack takes addresses from its program, and Pulumi's state cannot be read.";
    throw new UserError(`${lead}\n${error.message}\n${withoutState}`);
  });
  const record = recordIn(state, machinesRecord);
  const values = record && valuesIn(record);
  const missing = listMissingValues(settings, values);
  if (missing.length === 0) return { settings: withProgramValues(settings, values), secrets };
  throw new UserError(
    `Pulumi's state does not have ${missing.join(" and ")}, which the program supplies.\n` +
      (record
        ? `Run ${commandLine("up")} first, or undo that edit of ${stack.file} for now.`
        : `For a new cluster, run ${commandLine("up")} first.\n${withoutState}`),
  );
}

/**
 * Like {@link resolveSettings}, but leaves each `from-program` as it is.
 *
 * @throws {UserError} If Pulumi fails, as it does without a backend.
 */
export async function decryptSettings(
  stack: StackRef,
  root = projectRoot,
): Promise<ResolvedSettings> {
  const config = readStackConfig(root, stack.file);
  if (!needsPulumi(config)) return { settings: config.settings, secrets: [] };
  try {
    return await readPulumiConfig(root, stack, config);
  } catch (error) {
    if (!(error instanceof UserError)) throw error;
    const unresolved = listUnresolved(config).join(", ");
    throw new UserError(`Pulumi could not read ${unresolved}: ${error.message}`);
  }
}

/**
 * Returns a stack's settings with defaults or placeholders for what only Pulumi can read, and a
 * `warning` if there is any. Such settings must not be used to reach a cluster.
 *
 * A command that needs no credentials uses this function, and never runs Pulumi. Pulumi would send
 * the user's credentials to the `backend` and the `secretsprovider` that the project's files name,
 * and those files may come from a pull request.
 */
export function readSettingsOffline(
  file: string,
  root = projectRoot,
): { readonly settings: Settings; readonly warning?: string } {
  const config = readStackConfig(root, file);
  const unresolved = listUnresolved(config);
  if (usesProgram(config.settings)) unresolved.push("the from-program settings");
  if (unresolved.length === 0) return { settings: config.settings };
  return {
    settings: withoutEncrypted(config.settings),
    warning:
      `Using defaults or placeholders for ${unresolved.join(", ")}, because this ` +
      "command uses no credentials. pulumi preview checks the real values.",
  };
}

async function readPulumiConfig(
  root: string,
  { name, file }: StackRef,
  config: StackConfig,
): Promise<ResolvedSettings> {
  const target = argv`--stack ${name} --config-file ${join(root, file)}`;
  const output = await runPulumi(root, argv`config --json --show-secrets ${target}`);
  const entries = Object.entries<{ value: string; secret: boolean }>(JSON.parse(output));
  const decode = (selected: typeof entries) =>
    settingsFrom(Object.fromEntries(selected.map(([key, { value }]) => [key, value])));

  const secrets = secureValuesIn(decode(entries.filter(([, { secret }]) => secret)), config);
  registerSecrets(secrets);
  return { settings: decode(entries), secrets };
}

const isSecureValue = (value: unknown) => isMapping(value) && "secure" in value;

function encryptedPaths(value: unknown, path: PropertyKey[] = []): string[] {
  if (isSecureValue(value)) return [formatKeyPath(path)];
  if (typeof value !== "object" || value === null) return [];
  const children = Array.isArray(value) ? [...value.entries()] : Object.entries(value);
  return children.flatMap(([key, child]) => encryptedPaths(child, [...path, key]));
}

function listUnresolved({ settings, hasEnvironment }: StackConfig): string[] {
  return [...encryptedPaths(settings), ...(hasEnvironment ? ["the ESC environment"] : [])];
}

/** Drops encrypted values. Required ones that users tend to encrypt get a placeholder instead. */
function withoutEncrypted(settings: Settings): Settings {
  let count = 0;
  const placeholders: Record<string, () => string> = {
    endpoint: () => "https://secret.invalid:6443",
    address: () => `192.0.2.${++count}`,
    bundle: () => "secret",
    installDisk: () => 'disk.serial == "secret"',
  };
  return JSON.parse(
    JSON.stringify(settings, (key, value) =>
      isSecureValue(value) ? placeholders[key]?.() : value,
    ),
  );
}
