/**
 * Turns a cluster's machine configs into a stack: the stack file gets what it has keys for, and
 * patches get the rest. The result is rendered and compared with the original configs.
 *
 * Cluster-wide settings come from one control plane node, the `primary`.
 */

import { parseCluster } from "../../config/cluster.ts";
import { basePatch, type Patch, parsePatch, withBasePatch } from "../../config/machines/patches.ts";
import { renderConfigs } from "../../config/machines/render.ts";
import { installerImage } from "../../config/machines/schematic.ts";
import { type Cluster, type Node, officialFactory } from "../../config/schema.ts";
import { type Bundle, privateValuesOf } from "../../config/secrets/bundle.ts";
import { secretsByPlaceholder } from "../../config/secrets/placeholders.ts";
import {
  defaultForm,
  documentsWith,
  type Forms,
  mergeDocuments,
} from "../../machine-config/forms.ts";
import { bothForms } from "../../machine-config/lookup.ts";
import { documentId, rawDocumentsIn } from "../../machine-config/parse.ts";
import { type Documents, readSetting } from "../../machine-config/read.ts";
import { UserError } from "../../util/errors.ts";
import { findContract } from "./contract.ts";
import { type Groups, groupsOf } from "./groups.ts";
import { type Download, findImageFactory, findSchematics, talosImageOf } from "./images.ts";
import { type ComparedNode, PatchSolver, toDottedPath } from "./layers.ts";
import { type ImportedSecrets, patchesFor, suitNewNodes } from "./new-nodes.ts";
import { type Note, nodeNotes, plaintextNotes } from "./notes.ts";
import { patchFiles } from "./patch-files.ts";
import type { ImportSource, SourceNode } from "./read.ts";
import { SecretExtractor } from "./secrets.ts";
import { type SettingOptions, stackValuesOf } from "./stack-values.ts";
import { assertNodesValid } from "./validate.ts";

/** A stack that has not been written yet. */
export interface ImportedStack {
  /** The settings of the stack file. */
  readonly stack: Record<string, unknown>;
  /** The text of each file, by its path in the stack's folder. */
  readonly files: ReadonlyMap<string, string>;
  readonly bundle: Bundle;
  /** The secrets in patches, by reference. */
  readonly values: ReadonlyMap<string, string>;
  /** The dotted paths in which rendered configs differ from the imported ones, by hostname. */
  readonly differences: ReadonlyMap<string, readonly string[]>;
  /** The schematic files that the settings name, and that the user has to supply. */
  readonly missingSchematics: readonly string[];
  /** What the user should check or complete. */
  readonly followUps: Note[];
}

/** The user's options, and the function that downloads schematics. */
export interface ImportOptions extends SettingOptions {
  readonly imageFactoryUrl?: string;
  /** Values that are secret wherever they appear. */
  readonly secrets?: readonly string[];
  readonly download: Download;
  /** The groups of an earlier import, whose names are kept. */
  readonly groups?: Groups;
}

/** Installer images by hostname. */
type Images = ReadonlyMap<string, string>;

/**
 * The limit on attempts to find patches that reproduce the configs. Most imports need two. Each
 * time that the solver falls back to writing a value's parent, it needs up to three more.
 */
const maxRounds = 12;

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

  const secrets = [...(options.secrets ?? []), ...privateValuesOf(bundle)];
  const extractor = new SecretExtractor(name, secrets, secretsByPlaceholder(bundle));
  const solver = await createSolver(cluster, source, images, extractor);
  const groups = solver.findGroups(options.groups ?? new Map());
  const { patches, differences, problems } = await solveForNewNodes(
    parseCluster(withGroups(declared, groups)),
    images,
    solver,
    { bundle, values: extractor.values },
  );
  // Solving can move all of a group's values to its nodes.
  const hasPatches = (group: string) =>
    patches.some(({ file }) => file.startsWith(`groups/${group}/`));
  const stack = withGroups(declared, new Map([...groups].filter(([group]) => hasPatches(group))));

  const files = new Map(schematics.files);
  for (const { file, text } of patches) files.set(`patches/${file}`, text);
  const filesToCommit = new Map([[`Pulumi.${name}.yaml`, JSON.stringify(stack)]]);
  for (const [path, text] of files) filesToCommit.set(`stacks/${name}/${path}`, text);
  const missing = schematics.missing.map((note) => ({
    ...note,
    path: `stacks/${name}/${note.path}`,
  }));
  const followUps = [
    ...missing,
    ...problems,
    ...nodeNotes(cluster, nodes, images),
    ...plaintextNotes(filesToCommit, secrets),
  ];
  const missingSchematics = missing.map(({ path }) => path);
  await assertNodesValid(name, { stack, files, missingSchematics });
  return {
    stack,
    files,
    bundle,
    values: extractor.values,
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

function installerImagesOf(cluster: Cluster, nodes: readonly SourceNode[]): Images {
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
  const schematics = await findSchematics(nodes, imageFactoryUrl, options.download);
  const values = {
    ...stackValuesOf(name, source, schematics.paths, options),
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

/**
 * Renders each node's config without validating it, because the solver needs to see the differences
 * of an invalid attempt in order to correct it.
 */
async function renderNodes(cluster: Cluster, patchesOf: (node: Node) => Patch[]) {
  const patches = new Map(cluster.nodes.map((node) => [node.hostname, patchesOf(node)]));
  const configs = await renderConfigs(cluster, patches, { validate: false });
  return new Map([...configs].map(([hostname, config]) => [hostname, rawDocumentsIn(config)]));
}

async function createSolver(
  cluster: Cluster,
  { nodes, primary }: ImportSource,
  images: Images,
  extractor: SecretExtractor,
): Promise<PatchSolver> {
  const renderBase = async (node: Node, forms: Forms) => {
    const patch = basePatch(cluster, node, images.get(node.hostname) ?? "", forms);
    const rendered = await renderNodes({ ...cluster, nodes: [node] }, () => [patch]);
    return rendered.get(node.hostname) as Documents;
  };

  const compared: ComparedNode[] = [];
  for (const [index, node] of cluster.nodes.entries()) {
    const source = nodes[index] as SourceNode;
    const { documents, forms } = source;
    const installer = talosImageOf(source).customInstaller ?? images.get(node.hostname);
    const base = await renderBase(node, forms);
    const wanted = extractor.extract(withInstaller(documents, installer), base);
    compared.push({
      ...node,
      base,
      wanted,
      formOf: (name) => forms[name] ?? defaultForm(name, cluster.talosContract),
    });
  }

  const futureWorker = nodes.some(({ role }) => role === "worker")
    ? undefined
    : await renderBase({ ...(cluster.nodes[0] as Node), role: "worker" }, primary.forms);
  return new PatchSolver(compared, futureWorker);
}

/**
 * Replaces an imported config's installer image with the one that the stack generates. The imported
 * image is often stale, and a patch that preserved it would pin the Talos version. Only a custom
 * image stays, because nothing else records that an upgrade would replace it.
 */
function withInstaller(documents: Documents, image: string | undefined): Documents {
  const overrides = bothForms
    .filter((form) => readSetting(documents, "install", form))
    .flatMap((form) => documentsWith(form, { installerImage: image }));
  const merged = mergeDocuments([...documents.values(), ...overrides] as object[]);
  return new Map(merged.map((document) => [documentId(document), document]));
}

/** Solves until the patches reproduce the configs, and the shared ones also suit a new node. */
async function solveForNewNodes(
  cluster: Cluster,
  images: Images,
  solver: PatchSolver,
  secrets: ImportedSecrets,
) {
  // This ends, because each further round has one section fewer to share.
  for (;;) {
    const solution = await solve(cluster, images, solver);
    const { hasChanged, problems } = await suitNewNodes(cluster, solver, secrets);
    if (!hasChanged) return { ...solution, problems };
  }
}

/**
 * Renders the solver's attempts exactly as a preview would, until nothing differs. After a failed
 * attempt, the solver escalates: it tries a broader patch for the values that are still wrong.
 */
async function solve(cluster: Cluster, images: Images, solver: PatchSolver) {
  for (let round = 1; ; round++) {
    const patches = patchFiles(solver.layers(), cluster).map(parsePatch);
    const rendered = await renderNodes(cluster, (node) => {
      const layered = patchesFor(node, patches);
      return withBasePatch(cluster, node, images.get(node.hostname) ?? "", layered);
    }).catch((error) => {
      if (!(error instanceof UserError)) throw error;
      if (solver.escalateRefused(error.message)) return undefined;
      throw new UserError(`The configs cannot be expressed as patches:\n${error.message}`);
    });
    if (!rendered) continue;

    const remaining = solver.differences(rendered);
    if (remaining.size === 0 || round >= maxRounds) {
      const differences = new Map(
        [...remaining].map(([hostname, paths]) => [hostname, paths.map(toDottedPath)]),
      );
      return { patches, differences };
    }
    solver.escalate(remaining);
  }
}
