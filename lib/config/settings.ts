/**
 * Reads a stack's settings as Pulumi passes them to the program, but without running Pulumi.
 *
 * @see https://www.pulumi.com/docs/iac/concepts/config/
 */

import { dirname, join, resolve } from "node:path";
import { ConfigError, didYouMean, type Problem } from "../util/config-error.ts";
import { UserError } from "../util/errors.ts";
import { asYamlName } from "../util/file-names.ts";
import { adviceWithoutStack } from "../util/paths.ts";
import { exists, listFolder, readExternalText, readOptionalText } from "../util/reader.ts";
import { isMapping, stringsIn, valueAt } from "../util/values.ts";
import { parseYaml } from "../util/yaml.ts";
import { findAmbiguous } from "../util/yaml-dialect.ts";
import { decodeSetting, isSettingKey } from "./schema.ts";

/** Cluster settings have this prefix, whatever the project is called. */
const prefix = "phoebe:";
const topLevelKeys = ["config", "secretsprovider", "encryptedkey", "encryptionsalt", "environment"];

/** Cluster settings by their keys without the prefix. Not validated yet. */
export type Settings = Record<string, unknown>;

/** A stack's config as it is written in the project's files. */
export interface StackConfig {
  /** The stack's values, with defaults from `Pulumi.yaml`. Secrets are still `{ secure: … }`. */
  readonly settings: Settings;
  /** Whether the stack imports a Pulumi ESC environment, which can add settings. */
  readonly hasEnvironment: boolean;
  /** Warnings about settings that have no effect, because they lack the prefix. */
  readonly warnings: readonly string[];
}

/**
 * Returns the project's stack files by stack name.
 *
 * @throws {UserError} If the project sets `stackConfigDir`, or a stack file is misnamed.
 */
export function stackFiles(root: string): Map<string, string> {
  readProject(root);
  const names = listFolder(root, ".").map(({ name }) => name);
  const misnamed = names
    .filter((name) => /^pulumi(\..+)?\.ya?ml(\.txt)?$/i.test(name))
    .map((path) => ({ path, name: asYamlName(path).replace(/^pulumi/i, "Pulumi") }))
    .filter(({ path, name }) => path !== name)
    .map(({ path, name }) => ({ path, detail: `is not read. Rename it to ${name}` }));
  if (misnamed.length > 0) throw new ConfigError("stack files", misnamed);
  const files = names.filter((file) => /^Pulumi\..+\.yaml$/.test(file));
  return new Map(files.map((file) => [file.slice("Pulumi.".length, -".yaml".length), file]));
}

/** Picks the cluster settings from Pulumi config, and decodes those that are JSON strings. */
export function settingsFrom(config: Readonly<Record<string, unknown>>): Settings {
  const settings: Settings = {};
  for (const [qualified, value] of Object.entries(config)) {
    if (!qualified.startsWith(prefix)) continue;
    const key = qualified.slice(prefix.length);
    settings[key] = typeof value === "string" ? decodeSetting(key, value) : value;
  }
  return settings;
}

/**
 * Returns a warning for each setting that has the project's name as its prefix, which
 * `pulumi config set` adds to a bare key. It is no error, because the user's program may read it.
 */
export function warnOfMissingPrefix(config: object, projectName: string): string[] {
  return Object.keys(config).flatMap((qualified) => {
    const [namespace, key = ""] = qualified.split(":");
    const isIgnored =
      namespace === projectName && !qualified.startsWith(prefix) && isSettingKey(key);
    return isIgnored ? `${qualified} is ignored. Write ${prefix}${key} instead.` : [];
  });
}

/**
 * Lists the values to hide among the settings that Pulumi has decrypted, with the hosts of URLs.
 * Pulumi marks a whole list as secret if one value in it is, so those in plain text are left out.
 * So is a secrets bundle: `openSecrets` registers its keys one by one, and few steps may have them.
 */
export function secureValuesIn(decrypted: Settings, written: StackConfig | undefined): string[] {
  const plain = new Set(stringsIn(written?.settings));
  const bundle = valueAt(decrypted, "secrets", "bundle");
  return stringsIn(decrypted)
    .filter((value) => !plain.has(value) && value !== bundle)
    .flatMap((value) => [value, URL.parse(value)?.hostname ?? ""])
    .filter((value) => value !== "" && !plain.has(value));
}

/** Adds the `phoebe:` prefix to each setting, for the `config` section of a stack file. */
export const toPulumiConfig = (settings: object) =>
  Object.fromEntries(Object.entries(settings).map(([key, value]) => [prefix + key, value]));

/**
 * Reads a stack file together with the project-level config.
 *
 * @param file - Relative to `root`, the folder of `Pulumi.yaml`.
 * @throws {UserError} If the file is missing, or has keys that would be ignored.
 */
export function readStackConfig(root: string, file: string): StackConfig {
  if (!exists(join(root, file))) throw new UserError(describeMissing(root, file));
  const project = readProject(root);
  const stack = readMapping(root, file);
  const problems = findProblems(stack, project.name);
  if (problems.length > 0) throw new ConfigError(file, problems);

  const config = Object.fromEntries([...defaultsOf(project), ...qualify(project, stack.config)]);
  const settings = settingsFrom(config);
  const ambiguous = findAmbiguous(settings, "Pulumi");
  if (ambiguous.length > 0) throw new ConfigError(file, ambiguous);
  return {
    settings,
    warnings: warnOfMissingPrefix(config, String(project.name)),
    hasEnvironment: Object.keys(stack.environment ?? {}).length > 0,
  };
}

const qualify = (project: Record<string, unknown>, config: unknown) =>
  Object.entries(config ?? {}).map(
    ([key, value]) => [key.includes(":") ? key : `${project.name}:${key}`, value] as const,
  );

const defaultsOf = (project: Record<string, unknown>) =>
  qualify(project, project.config)
    .map(
      ([key, entry]) => [key, isMapping(entry) ? (entry.default ?? entry.value) : entry] as const,
    )
    .filter(([, value]) => value !== undefined);

/** Returns the settings in `Pulumi.yaml`, which are the defaults of all stacks. */
export const readProjectSettings = (root: string): Settings =>
  settingsFrom(Object.fromEntries(defaultsOf(readProject(root))));

/** Returns only the settings of {@link readStackConfig}. */
export const readStackFile = (root: string, file: string): Settings =>
  readStackConfig(root, file).settings;

/** Returns the `name` in `Pulumi.yaml`. */
export const readProjectName = (root: string) => String(readProject(root).name);

function readProject(root: string): Record<string, unknown> {
  const project = readMapping(root, "Pulumi.yaml");
  // Older Pulumi projects name the stack files' folder in `config` instead of `stackConfigDir`.
  const key = typeof project.config === "string" ? "config" : "stackConfigDir";
  if (resolve(root, String(project[key] ?? ".")) === resolve(root)) return project;
  throw new UserError(
    `Pulumi.yaml: ${key}: ${project[key]} is not supported. Remove it, and move the stack ` +
      "files next to Pulumi.yaml.",
  );
}

function readMapping(root: string, file: string): Record<string, unknown> {
  // Only PULUMI_OPTION_CONFIG_FILE, which the user sets, names a file in another folder.
  const text =
    dirname(file) === "." ? readOptionalText(root, file) : readExternalText(join(root, file));
  const content = parseYaml(file, text ?? "", { marksAmbiguous: true });
  return isMapping(content) ? content : {};
}

function describeMissing(root: string, file: string): string {
  const stacks = [...stackFiles(root).keys()];
  if (stacks.length === 0) return `${file} does not exist in ${root}. ${adviceWithoutStack(root)}`;
  const name = file.replace(/^Pulumi\.|\.yaml$/g, "");
  const hint = didYouMean(name, stacks, `. The stacks are ${stacks.join(", ")}.`);
  return `${file} does not exist${hint}`;
}

function findProblems(stack: Record<string, unknown>, projectName: unknown): Problem[] {
  const config = stack.config ?? {};
  if (!isMapping(config))
    return [{ path: "config", detail: `expected a mapping of ${prefix}<key>` }];

  const unknown = Object.keys(stack).filter((key) => !topLevelKeys.includes(key));
  // Pulumi prefixes a bare key with the project's name.
  const ignored = `${projectName}:` === prefix ? [] : Object.keys(config).filter(isSettingKey);
  return [
    ...unknown.map((key) => ({
      path: key,
      detail: `is not a known key${didYouMean(key, topLevelKeys, "; settings go under config")}`,
    })),
    ...ignored.map((key) => ({ path: `config.${key}`, detail: `write ${prefix}${key}` })),
  ];
}
