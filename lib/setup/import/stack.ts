/**
 * Turns a cluster's machine configs into a stack: the stack file gets what it has keys for, and
 * patches get the rest. The result is rendered and compared with the original configs.
 *
 * Cluster-wide settings come from one control plane node, the `primary`.
 */

import { relative } from "node:path";
import { parseCluster } from "../../config/cluster.ts";
import { installerImage } from "../../config/machines/schematic.ts";
import { type Cluster, type Node, officialFactory } from "../../config/schema.ts";
import { type Bundle, privateValuesOf } from "../../config/secrets/bundle.ts";
import { secretsByPlaceholder } from "../../config/secrets/placeholders.ts";
import { isEncrypted } from "../../config/secrets/references.ts";
import { UserError } from "../../util/errors.ts";
import { isInside } from "../../util/git.ts";
import { stringsIn } from "../../util/values.ts";
import { findContract } from "./contract.ts";
import { type Groups, groupsOf } from "./groups.ts";
import { type Download, findImageFactory, findSchematics, talosImageOf } from "./images.ts";
import { type Note, nodeNotes, plaintextNotes } from "./notes.ts";
import type { ImportSource, SourceNode } from "./read.ts";
import { SecretExtractor } from "./secrets.ts";
import { isShared, sharedDirectory } from "./shared-patches.ts";
import { findPatches, type PatchInputs } from "./solve.ts";
import { type SettingOptions, stackValuesOf } from "./stack-values.ts";
import { assertNodesValid } from "./validate.ts";

/** A stack that has not been written yet. */
export interface ImportedStack {
  /** The settings of the stack file. */
  readonly stack: Record<string, unknown>;
  /** The text of each file, by its path in the stack's folder. */
  readonly files: ReadonlyMap<string, string>;
  /** The repository's files that were copied into the stack, by their path from the project. */
  readonly reusedFiles: readonly string[];
  readonly bundle: Bundle;
  /** The secrets that patches refer to, by reference. */
  readonly values: ReadonlyMap<string, string>;
  /** The dotted paths in which rendered configs differ from the imported ones, by hostname. */
  readonly differences: ReadonlyMap<string, readonly string[]>;
  /** The schematic files that the settings name, and that the user has to supply. */
  readonly missingSchematics: readonly string[];
  /** What the user should check or complete. */
  readonly followUps: Note[];
}

/** The user's options, and the function that downloads schematics. */
export interface ImportOptions
  extends SettingOptions,
    Pick<PatchInputs, "ownPatches" | "plaintexts"> {
  readonly imageFactoryUrl?: string;
  /** Values that are secret wherever they appear. */
  readonly secrets?: readonly string[];
  readonly download: Download;
  /** The groups of an earlier import, whose names are kept. */
  readonly groups?: Groups;
  /** The previous tool's files. A schematic among them is used where it is. */
  readonly oldFiles?: readonly string[];
  /** Those of them that other clusters use too. Their copies go into a shared directory. */
  readonly sharedSources?: readonly string[];
  /** The YAML files that may be reused, by their path from the project, the preferred first. */
  readonly repositoryFiles?: ReadonlyMap<string, string>;
}

/**
 * Builds the stack `name` in memory.
 *
 * @throws {UserError} The configs are ambiguous, or describe something that a valid stack cannot.
 */
export async function importStack(
  name: string,
  source: ImportSource,
  options: ImportOptions,
): Promise<ImportedStack> {
  const { nodes, bundle } = source;
  const { stack: declared, schematics } = await declareStack(name, source, options);
  const cluster = parseCluster(declared);
  const images = installerImagesOf(cluster, nodes);

  // A reference in a patch would not hide what the stack file has to say.
  const inStackFile = new Set(stringsIn(declared));
  const secrets = [...(options.secrets ?? []), ...privateValuesOf(bundle)];
  const hidden = secrets.filter((secret) => !inStackFile.has(secret));
  // A value from 1Password keeps its reference, and so needs no copy.
  const in1Password = new Map([...(options.plaintexts ?? [])].filter(([key]) => !isEncrypted(key)));
  const readable = [...(options.repositoryFiles?.values() ?? [])];
  const placeholders = secretsByPlaceholder(bundle);
  const extractor = new SecretExtractor(name, hidden, placeholders, in1Password, readable);
  const { patches, reused, inPlace, groups, differences, problems } = await findPatches({
    cluster,
    source,
    images,
    extractor,
    groups: options.groups ?? new Map(),
    repositoryFiles: options.repositoryFiles ?? new Map(),
    listed: options.talconfig?.patches,
    ownPatches: options.ownPatches,
    plaintexts: options.plaintexts,
  }).catch((error) => {
    if (!(error instanceof UserError) || !options.secrets?.length) throw error;
    throw new UserError(
      `${error.message}\nTalos may refuse a reference where a value from 1Password, a SOPS ` +
        "file or an ignored file was. To write one value from 1Password in plain text, comment " +
        "out its reference. To write all private values in plain text, add --no-encrypted.",
    );
  });
  // Solving can move all of a group's values to its nodes.
  const hasPatches = (group: string) =>
    patches.some(({ file }) => file.startsWith(`groups/${group}/`));
  const stack = withGroups(declared, new Map([...groups].filter(([group]) => hasPatches(group))));

  const files = new Map(schematics.files);
  for (const { file, text } of patches) files.set(`patches/${file}`, text);
  const missing = schematics.missing.map((note) => ({
    ...note,
    path: `stacks/${name}/${note.path}`,
  }));
  const missingSchematics = missing.map(({ path }) => path);
  await assertNodesValid(name, { stack, files, missingSchematics });

  // So far the stack has a copy of every file, which renders the same configs as the original.
  const sources = [
    ...reused.map(({ file, source }) => [`patches/${file}`, source] as const),
    ...schematics.sources,
  ];
  const staysInPlace = ([file, source]: readonly [string, string]) =>
    file.startsWith("patches/")
      ? inPlace !== undefined && isInside(inPlace, source)
      : options.oldFiles?.includes(source) && isInside(".", source) && /\.ya?ml$/.test(source);
  const originals = new Map(sources.filter(staysInPlace));
  for (const file of originals.keys()) files.delete(file);
  const withOriginal = (entry: { schematic?: string }) => {
    const schematic = originals.get(relative(`stacks/${name}`, entry.schematic ?? "."));
    return schematic ? { ...entry, schematic } : entry;
  };
  const originalTexts = [...originals.values()].map((path) => options.repositoryFiles?.get(path));
  const referenced = new Set(
    [...files.values(), ...originalTexts].join("\n").match(/op:\/\/[\w/-]+/g),
  );

  const shared = inPlace
    ? []
    : reused.filter((copy) => isShared(options.sharedSources ?? [], copy));
  for (const { file, text } of shared) {
    files.delete(`patches/${file}`);
    files.set(relative(`stacks/${name}`, `${sharedDirectory}/${file}`), text);
  }
  const firstDirectory = shared.length > 0 ? sharedDirectory : inPlace;

  const filesToCommit = new Map([[`Pulumi.${name}.yaml`, JSON.stringify(stack)]]);
  for (const [path, text] of files) filesToCommit.set(`stacks/${name}/${path}`, text);
  const followUps = [
    ...missing,
    ...problems,
    ...nodeNotes(cluster, nodes, images),
    ...plaintextNotes(filesToCommit, secrets),
  ];
  return {
    stack: {
      ...withOriginal(stack as object),
      nodes: stack.nodes.map(withOriginal),
      ...(firstDirectory && { patches: [firstDirectory, stack.patches] }),
    },
    files,
    reusedFiles: sources.filter((each) => !staysInPlace(each)).map(([, path]) => path),
    bundle,
    values: new Map(
      [...extractor.values].filter(
        ([reference]) => referenced.has(reference) && !in1Password.has(reference),
      ),
    ),
    differences,
    missingSchematics,
    followUps,
  };
}

function withGroups<Settings extends { nodes: object[] }>(
  stack: Settings,
  groups: Groups,
): Settings {
  const nodes = (stack.nodes as Node[]).map((node) => {
    const names = groupsOf(groups, node.hostname);
    return names.length > 0 ? { ...node, groups: names } : node;
  });
  return { ...stack, nodes };
}

function installerImagesOf(cluster: Cluster, nodes: readonly SourceNode[]) {
  return new Map(
    nodes.map((node, index) => [
      node.hostname,
      installerImage(
        { ...cluster, ...cluster.nodes[index] },
        { id: talosImageOf(node).schematicId },
      ),
    ]),
  );
}

async function declareStack(name: string, source: ImportSource, options: ImportOptions) {
  const { nodes, primary } = source;
  const imageFactoryUrl =
    options.imageFactoryUrl ?? (await findImageFactory(nodes, options.download));
  const schematics = await findSchematics(nodes, imageFactoryUrl, options);
  const values = {
    ...stackValuesOf(name, source, schematics, options),
    ...(imageFactoryUrl !== officialFactory && { imageFactoryUrl }),
  };
  // Infer the Talos version whose defaults the configs have. "v1.0" is a placeholder, so that
  // parsing can report a malformed option before talosctl gets it.
  const talosContract = await findContract(
    parseCluster({ ...values, talosContract: "v1.0" }),
    primary,
  );
  return { stack: { ...values, talosContract }, schematics };
}
