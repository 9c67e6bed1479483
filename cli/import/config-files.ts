/** Reads the machine configs that `phoebe import` is given as files and folders. */
import { existsSync, readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { pathOf } from "../../lib/machine-config/lookup.ts";
import type { Note } from "../../lib/setup/import/notes.ts";
import type { FoundConfig } from "../../lib/setup/import/read.ts";
import { ConfigError } from "../../lib/util/config-error.ts";
import { attempt, UserError } from "../../lib/util/errors.ts";
import { asYamlName, isNeverInput } from "../../lib/util/file-names.ts";
import { explainFailure, readArgument } from "../../lib/util/files.ts";
import { readExternalText } from "../../lib/util/reader.ts";
import { assertParsable } from "../../lib/util/yaml.ts";
import type { Findings } from "./cluster.ts";

const fileImportNote = {
  path: "assumed",
  isInformation: true,
  detail:
    "these are all the nodes, they are amd64 unless they have a board's overlay, and they run " +
    "the Talos version, schematic and platform of their configs' installer images. Importing " +
    "from a node's address checks that",
};

/** @throws {UserError} If a file that may be a node's config cannot be read, or is misnamed. */
export function readConfigFiles(paths: readonly string[]): Findings {
  const configs = paths.flatMap(readPath);
  const skipped = paths.filter(isDirectory).flatMap((folder) => findSkipped(folder, configs));
  return { configs, notes: [fileImportNote, ...skipped] };
}

/** Finds the key that every machine config has, in YAML, in JSON, or in YAML within a string. */
const machineSection = new RegExp(
  String.raw`(^|\\n|[\s"])${pathOf("machineSection", "legacy")}"?:`,
);

const isYaml = (path: string) => /\.ya?ml$/i.test(path);

const isDirectory = (path: string) => existsSync(path) && statSync(path).isDirectory();

const listInputs = (folder: string) =>
  explainFailure(folder, () => readdirSync(folder))
    .filter((name) => !isNeverInput(name))
    .sort()
    .map((name) => join(folder, name));

function readPath(path: string): FoundConfig[] {
  if (!existsSync(path)) throw new UserError(`${path} does not exist.`);
  const read = (source: string, text: string) => {
    assertParsable(source, text);
    return { source, text };
  };
  if (!isDirectory(path)) return [read(path, readArgument(path))];

  const files = listInputs(path).filter((file) => !isDirectory(file));
  const misnamed = files
    .filter((file) => !isYaml(file) && mayBeConfig(file))
    .map((file) => ({ path: file, detail: `is not read. Rename it to ${asYamlName(file)}` }));
  if (misnamed.length > 0) throw new ConfigError(path, misnamed);

  const configs = files
    .filter(isYaml)
    .map((file) => read(file, readExternalText(file)))
    // The folder may also hold a talosconfig or a secrets file.
    .filter(({ text }) => machineSection.test(text));
  if (configs.length === 0) throw new UserError(`${path} contains no machine configs.`);
  return configs;
}

/** Whether a file is a whole machine config, or is unreadable and has YAML in its name. */
function mayBeConfig(file: string): boolean {
  const text = attempt(() => readExternalText(file));
  if (text instanceof UserError) return /\.ya?ml\b/i.test(file);
  return machineSection.test(text) && /\bversion"?: *"?v1alpha1/.test(text);
}

/** Lists a folder's empty YAML files, and the configs in its subfolders that are not imported. */
function findSkipped(folder: string, configs: readonly FoundConfig[]): Note[] {
  const entries = listInputs(folder);
  const empty = entries.filter(
    (file) => isYaml(file) && !isDirectory(file) && readExternalText(file).trim() === "",
  );
  const below = entries
    .filter(isDirectory)
    .flatMap((each) => [attempt(() => listInputs(each))].flat())
    .filter((file) => typeof file === "string")
    .filter((file) => !configs.some(({ source }) => source === file))
    .filter((file) => isYaml(file) && mayBeConfig(file));
  return [
    ...empty.map((path) => ({ path, detail: "is empty, so it is not imported as a node" })),
    ...below.map((path) => ({
      path,
      detail: "is not imported, because it is in a subfolder. If it is a node, specify it too",
    })),
  ];
}
