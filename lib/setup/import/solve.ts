/**
 * Finds the patches that reproduce the imported configs. It reuses the repository's own patch files
 * where it can, either in place or as copies, and generates patches for the rest.
 *
 * Only talosctl knows how patches merge, so the search renders each guess and compares the result.
 * It has four levels, each of which calls the next:
 *
 * 1. `findPatches` tries to leave the owner's patches in place, and otherwise copies them.
 * 2. `reuseFiles` chooses the files to reuse, and chooses again without any that turn out not to
 *    fit.
 * 3. `generateRest` generates the remaining patches, and shares fewer settings between nodes until
 *    a node that is added later would get a valid config too.
 * 4. `correctUntilEqual` renders the patches, and rewrites the generated ones until nothing
 *    differs.
 */
import { refusedPatchesOf } from "../../config/machines/patch-error.ts";
import {
  basePatch,
  type ParsedPatch,
  type Patch,
  parsePatch,
  withBasePatch,
} from "../../config/machines/patches.ts";
import { renderConfigs } from "../../config/machines/render.ts";
import type { Cluster, Node } from "../../config/schema.ts";
import { withoutValsSyntax } from "../../config/secrets/references.ts";
import {
  defaultForm,
  documentsWith,
  type Forms,
  mergeDocuments,
} from "../../machine-config/forms.ts";
import { bothForms } from "../../machine-config/lookup.ts";
import { documentId, rawDocumentsIn } from "../../machine-config/parse.ts";
import { type Documents, readSetting } from "../../machine-config/read.ts";
import type { Problem } from "../../util/config-error.ts";
import { UserError } from "../../util/errors.ts";
import { docLink } from "../../util/paths.ts";
import { type Groups, groupsOf } from "./groups.ts";
import { talosImageOf } from "./images.ts";
import { type ComparedNode, PatchSolver, toDottedPath } from "./layers.ts";
import { patchesFor, suitNewNodes } from "./new-nodes.ts";
import type { OwnPatches } from "./old-files.ts";
import {
  type Choice,
  choosePatches,
  type ReusedPatch,
  readInPlace,
  scopesOf,
  withScopesOfPaths,
} from "./old-patches.ts";
import { patchFiles } from "./patch-files.ts";
import type { ImportSource, SourceNode } from "./read.ts";
import type { SecretExtractor } from "./secrets.ts";
import type { ScopedPatch } from "./talconfig.ts";

/** What the patches are computed from. The nodes of `cluster` and `source` are in the same order. */
export interface PatchInputs {
  readonly cluster: Cluster;
  readonly source: ImportSource;
  /** The installer images that the stack file generates, by hostname. */
  readonly images: ReadonlyMap<string, string>;
  readonly extractor: SecretExtractor;
  /** The groups of an earlier import, whose names are kept. */
  readonly groups: Groups;
  /** The repository's YAML files, by their path from the project. */
  readonly repositoryFiles: ReadonlyMap<string, string>;
  /** The patches that a `talconfig.yaml` lists. */
  readonly listed?: readonly ScopedPatch[];
  /** The directory to use where it is, if possible. */
  readonly ownPatches?: OwnPatches;
  /** The user's secret values, by their encrypted form or their 1Password reference. */
  readonly plaintexts?: ReadonlyMap<string, string>;
}

/** The patches of an imported stack. */
export interface Solution {
  /** All patches, including the reused ones. */
  readonly patches: readonly ParsedPatch[];
  /** The patches that come from the repository's own files. */
  readonly reused: readonly ReusedPatch[];
  readonly groups: Groups;
  /** The dotted paths in which rendered configs differ from the imported ones, by hostname. */
  readonly differences: ReadonlyMap<string, readonly string[]>;
  /** The directory whose patches need no copy. */
  readonly inPlace?: string;
  /** Why Talos would refuse a node that is added later, or why patches had to be copied. */
  readonly problems: readonly Problem[];
}

/** What all levels of the search have in common. */
interface Search extends PatchInputs {
  /** For each node, the config that it gets without patches, and the config that it should get. */
  readonly nodes: readonly ComparedNode[];
  /** The files whose path, or whose entry in `talconfig.yaml`, says which nodes they are for. */
  readonly scoped: readonly ScopedPatch[];
  readonly createSolver: (nodes: readonly ComparedNode[]) => PatchSolver;
}

/** The path of the file or directory that keeps the owner's patches from staying in place. */
interface Obstacle {
  readonly obstacle: string;
}

/** The reused patches with which the configs cannot be reproduced. */
interface Misfit {
  readonly unsuitable: readonly ReusedPatch[];
}

/**
 * Returns the patches of an imported stack.
 *
 * @throws {UserError} If the configs cannot be expressed as patches.
 */
export async function findPatches(inputs: PatchInputs): Promise<Solution> {
  const { ownPatches } = inputs;
  const search = await prepareSearch(inputs);
  if (!ownPatches) return copyPatches(search);

  const result = await keepPatchesInPlace(search, ownPatches);
  if (!("obstacle" in result)) return result;
  const solution = await copyPatches(search);
  const detail =
    `was copied, so edit the copies from now on. As it is, ${result.obstacle} does not fit the ` +
    `stack: see ${docLink("guides/import-a-cluster.md#your-patches-and-their-comments")}`;
  return {
    ...solution,
    problems: [...solution.problems, { path: `${ownPatches.directory}/`, detail }],
  };
}

async function prepareSearch(inputs: PatchInputs): Promise<Search> {
  const { cluster, source, repositoryFiles } = inputs;
  const nodes = await compareNodes(inputs);
  // Even in a cluster without workers, the patches for all nodes have to suit a worker.
  const futureWorker = nodes.some(({ role }) => role === "worker")
    ? undefined
    : await renderBase(
        inputs,
        { ...(cluster.nodes[0] as Node), role: "worker" },
        source.primary.forms,
      );

  const hostnames = nodes.map(({ hostname }) => hostname);
  const scoped = withScopesOfPaths(inputs.listed ?? [], repositoryFiles, hostnames);
  const scopes = scopesOf(scoped);
  const createSolver = (compared: readonly ComparedNode[]) =>
    new PatchSolver(compared, futureWorker, scopes);
  return { ...inputs, nodes, scoped, createSolver };
}

/** Searches with no patch in place. Only such a patch can be an obstacle, so there is none. */
const copyPatches = (search: Search) =>
  reuseFiles(search, { patches: [], groups: new Map() }) as Promise<Solution>;

/** Searches with all of the owner's patches in place. Only an exact result counts as a solution. */
async function keepPatchesInPlace(
  search: Search,
  { directory, files }: OwnPatches,
): Promise<Solution | Obstacle> {
  const referenceOf = (value: string) =>
    search.extractor.findReference(search.plaintexts?.get(withoutValsSyntax(value)) ?? value);
  const texts = new Map(files.map((path) => [path, search.repositoryFiles.get(path)]));
  const inPlace = readInPlace(directory, texts, search.nodes, search.scoped, referenceOf);
  if ("obstacle" in inPlace) return inPlace;

  const repositoryFiles = new Map([...search.repositoryFiles].filter(([path]) => !texts.has(path)));
  const result = await reuseFiles({ ...search, repositoryFiles }, inPlace);
  if ("obstacle" in result) return result;
  return result.differences.size > 0
    ? { obstacle: `${directory}/` }
    : { ...result, inPlace: directory };
}

/**
 * Adds copies of the repository's files, and generated patches, to the patches that stay in place.
 * A copy that does not fit is dropped. A patch in place cannot be dropped, and is returned as an
 * obstacle.
 */
async function reuseFiles(search: Search, inPlace: Choice): Promise<Solution | Obstacle> {
  const { nodes, scoped, groups: existing } = search;
  const candidates = new Map(search.repositoryFiles);
  // This ends, because each further round has fewer candidates.
  for (;;) {
    const known = { existing, scoped, inPlace };
    const chosen = choosePatches(candidates, nodes, search.createSolver(nodes), known);
    const result = await generateRest(search, chosen, inPlace).catch((error) =>
      blamePatches(error, chosen.patches),
    );
    if (!("unsuitable" in result)) return result;
    const paths = result.unsuitable.map(({ source }) => source);
    if (!paths.some((path) => candidates.has(path))) return { obstacle: paths.join(" or ") };
    for (const path of paths) candidates.delete(path);
  }
}

/**
 * Blames a failed rendering on the reused patches that its error names, or else on all of them.
 *
 * @throws The error itself, if it is unexpected or no patch was reused.
 */
function blamePatches(error: unknown, reused: readonly ReusedPatch[]): Misfit {
  if (!(error instanceof UserError) || reused.length === 0) throw error;
  const refused = refusedPatchesOf(error);
  const named = reused.filter(({ file }) => refused.includes(file));
  return { unsuitable: named.length > 0 ? named : reused };
}

/**
 * Generates the patches for whatever the chosen ones do not set.
 *
 * @param chosen - All patches to reuse, including those of `inPlace`.
 */
async function generateRest(
  search: Search,
  chosen: Choice,
  inPlace: Choice,
): Promise<Solution | Misfit> {
  const reused = chosen.patches;
  const solver = search.createSolver(await applyToBases(search, chosen));
  const groups = new Map([
    ...chosen.groups,
    ...solver.findGroups(new Map([...search.groups, ...chosen.groups])),
  ]);
  const cluster = withGroups(search.cluster, groups);
  // The solver's layers, which are the generated patches, change with each of its corrections.
  const currentPatches = () => [
    ...reused,
    ...patchFiles(solver.layers(), cluster, reused).map(parsePatch),
  ];
  const secrets = { bundle: search.source.bundle, values: search.extractor.values };

  // This ends, because each further round has one section fewer to share.
  for (;;) {
    const undoneBefore = findUndonePatch(solver, reused, inPlace);
    if (undoneBefore) return { unsuitable: [undoneBefore] };
    const differences = await correctUntilEqual({ ...search, cluster }, solver, currentPatches);
    const undoneByCorrection = findUndonePatch(solver, reused, inPlace);
    if (undoneByCorrection) return { unsuitable: [undoneByCorrection] };

    const { hasChanged, problems } = await suitNewNodes(cluster, solver, currentPatches, secrets);
    if (!hasChanged) return { patches: currentPatches(), reused, groups, differences, problems };
  }
}

/**
 * Returns the nodes with the chosen patches in their `base`, so that the solver sees only the rest.
 */
async function applyToBases(search: Search, chosen: Choice): Promise<ComparedNode[]> {
  const patched: ComparedNode[] = [];
  for (const [index, node] of withGroups(search.cluster, chosen.groups).nodes.entries()) {
    const { forms } = search.source.nodes[index] as SourceNode;
    const compared = search.nodes[index] as ComparedNode;
    const patches = patchesFor(node, chosen.patches);
    const base =
      patches.length > 0 ? await renderBase(search, node, forms, patches) : compared.base;
    patched.push({ ...compared, base });
  }
  return patched;
}

/**
 * Finds a reused patch that the generated ones have to undo. It returns only the last, because of
 * two files that set the same value, only the less preferred one may be at fault.
 */
function findUndonePatch(solver: PatchSolver, reused: readonly ReusedPatch[], inPlace: Choice) {
  return reused.findLast((patch) => {
    const undone = patch.hostnames.filter((hostname) => solver.contradicts([hostname], patch.byId));
    if (undone.length === 0) return false;
    // A patch can stay in place even if some of its nodes override it.
    return !inPlace.patches.includes(patch) || undone.length === patch.hostnames.length;
  });
}

/**
 * The limit on attempts to find patches that reproduce the configs. Most imports need two. Each
 * time that the solver falls back to writing a value's parent, it needs up to three more.
 */
const maxRounds = 12;

/**
 * Renders the solver's attempts exactly as a preview would, until nothing differs. After a failed
 * attempt, the solver escalates: it tries a broader patch for the values that are still wrong.
 *
 * @returns The differences that remain after `maxRounds`, if any.
 * @throws {UserError} If talosctl refuses the patches, and the solver has nothing broader to try.
 */
async function correctUntilEqual(
  { cluster, images }: PatchInputs,
  solver: PatchSolver,
  currentPatches: () => ParsedPatch[],
): Promise<Solution["differences"]> {
  for (let round = 1; ; round++) {
    const patches = currentPatches();
    const rendered = await renderNodes(cluster, (node) => {
      const layered = patchesFor(node, patches);
      return withBasePatch(cluster, node, images.get(node.hostname) ?? "", layered);
    }).catch((error) => {
      if (!(error instanceof UserError)) throw error;
      if (solver.escalateRefused(error.message)) return undefined;
      throw new UserError(`The configs cannot be expressed as patches:\n${error.message}`, {
        cause: error,
      });
    });
    if (!rendered) continue;

    const remaining = solver.differences(rendered);
    if (remaining.size === 0 || round >= maxRounds)
      return new Map([...remaining].map(([name, paths]) => [name, paths.map(toDottedPath)]));
    solver.escalate(remaining);
  }
}

const withGroups = (cluster: Cluster, groups: Groups): Cluster => ({
  ...cluster,
  nodes: cluster.nodes.map((node) => ({ ...node, groups: groupsOf(groups, node.hostname) })),
});

/**
 * Renders each node's config without validating it, because the solver needs to see the differences
 * of an invalid attempt in order to correct it.
 */
async function renderNodes(cluster: Cluster, patchesOf: (node: Node) => Patch[]) {
  const patches = new Map(cluster.nodes.map((node) => [node.hostname, patchesOf(node)]));
  const configs = await renderConfigs(cluster, patches, { validate: false });
  return new Map([...configs].map(([hostname, config]) => [hostname, rawDocumentsIn(config)]));
}

/** Renders a node without generated patches, and with each setting in the given form. */
async function renderBase(
  { cluster, images }: PatchInputs,
  node: Node,
  forms: Forms,
  reused: readonly ParsedPatch[] = [],
): Promise<Documents> {
  const image = images.get(node.hostname) ?? "";
  const [, ...patches] = withBasePatch(cluster, node, image, reused);
  const all = [basePatch(cluster, node, image, forms), ...patches];
  const rendered = await renderNodes({ ...cluster, nodes: [node] }, () => all);
  return rendered.get(node.hostname) as Documents;
}

/** Pairs each node's config without patches (`base`) with its imported config (`wanted`). */
async function compareNodes(inputs: PatchInputs): Promise<ComparedNode[]> {
  const { cluster, images, extractor } = inputs;
  const compared: ComparedNode[] = [];
  for (const [index, node] of cluster.nodes.entries()) {
    const source = inputs.source.nodes[index] as SourceNode;
    const { documents, forms } = source;
    const installer = talosImageOf(source).customInstaller ?? images.get(node.hostname);
    const base = await renderBase(inputs, node, forms);
    const extracted = extractor.extract(withInstaller(documents, installer), base).values();
    // A document's name may have become a reference.
    const wanted = new Map([...extracted].map((each) => [documentId(each as object), each]));
    compared.push({
      ...node,
      base,
      wanted,
      formOf: (name) => forms[name] ?? defaultForm(name, cluster.talosContract),
    });
  }
  return compared;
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
