/**
 * Finds the patches that reproduce the imported configs: first the repository's own files, and then
 * generated ones for the rest.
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
  readonly reused: readonly ReusedPatch[];
  readonly groups: Groups;
  /** The dotted paths in which rendered configs differ from the imported ones, by hostname. */
  readonly differences: ReadonlyMap<string, readonly string[]>;
  /** The directory whose patches need no copy. */
  readonly inPlace?: string;
  /** Why Talos would refuse a node that is added later, or why patches had to be copied. */
  readonly problems: readonly Problem[];
}

/**
 * The limit on attempts to find patches that reproduce the configs. Most imports need two. Each
 * time that the solver falls back to writing a value's parent, it needs up to three more.
 */
const maxRounds = 12;

/** @throws {UserError} If the configs cannot be expressed as patches. */
export async function findPatches(inputs: PatchInputs): Promise<Solution> {
  const { cluster, source, repositoryFiles, ownPatches } = inputs;
  const nodes = await compareNodes(inputs);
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
  const solverFor = (compared: readonly ComparedNode[]) =>
    new PatchSolver(compared, futureWorker, scopes);
  const search = { ...inputs, nodes, scoped, solverFor };
  // Only a patch that stays in place can be an obstacle.
  const solveWithCopies = () =>
    solveAround(search, { patches: [], groups: new Map() }) as Promise<Solution>;
  if (!ownPatches) return solveWithCopies();

  const result = await solveInPlace(search, ownPatches);
  if (!("obstacle" in result)) return result;
  const solution = await solveWithCopies();
  const detail =
    `was copied, so edit the copies from now on. As it is, ${result.obstacle} does not fit the ` +
    `stack: see ${docLink("guides/import-a-cluster.md#your-patches-and-their-comments")}`;
  return {
    ...solution,
    problems: [...solution.problems, { path: `${ownPatches.directory}/`, detail }],
  };
}

/** What all attempts have in common. */
interface Search extends PatchInputs {
  readonly nodes: readonly ComparedNode[];
  readonly scoped: readonly ScopedPatch[];
  readonly solverFor: (nodes: readonly ComparedNode[]) => PatchSolver;
}

/** A solution, or else the path of what keeps the owner's patches from staying where they are. */
type Attempt = Solution | { obstacle: string };

async function solveInPlace(search: Search, { directory, files }: OwnPatches): Promise<Attempt> {
  const referenceOf = (value: string) =>
    search.extractor.findReference(search.plaintexts?.get(withoutValsSyntax(value)) ?? value);
  const texts = new Map(files.map((path) => [path, search.repositoryFiles.get(path)]));
  const inPlace = readInPlace(directory, texts, search.nodes, search.scoped, referenceOf);
  if ("obstacle" in inPlace) return inPlace;

  const repositoryFiles = new Map([...search.repositoryFiles].filter(([path]) => !texts.has(path)));
  const result = await solveAround({ ...search, repositoryFiles }, inPlace);
  if ("obstacle" in result) return result;
  return result.differences.size > 0
    ? { obstacle: `${directory}/` }
    : { ...result, inPlace: directory };
}

/** Adds copied and generated patches to those that stay in place. */
async function solveAround(search: Search, inPlace: Choice): Promise<Attempt> {
  const { nodes, scoped, groups: existing } = search;
  const files = new Map(search.repositoryFiles);
  // This ends, because each further round has fewer files to choose from.
  for (;;) {
    const chosen = choosePatches(files, nodes, search.solverFor(nodes), {
      existing,
      scoped,
      inPlace,
    });
    const attempt = await solveWith(search, chosen, inPlace).catch((error) => {
      if (!(error instanceof UserError) || chosen.patches.length === 0) throw error;
      const refused = refusedPatchesOf(error);
      const named = chosen.patches.filter(({ file }) => refused.includes(file));
      return { unsuitable: named.length > 0 ? named : chosen.patches };
    });
    if (!("unsuitable" in attempt)) return attempt;
    const sources = attempt.unsuitable.map(({ source }) => source);
    if (!sources.some((source) => files.has(source))) return { obstacle: sources.join(" or ") };
    for (const source of sources) files.delete(source);
  }
}

/** Returns a solution that has these reused patches, or else the patches that are in its way. */
async function solveWith(
  inputs: Search,
  { patches: reused, groups: ofReused }: Choice,
  inPlace: Choice,
): Promise<Solution | { unsuitable: readonly ReusedPatch[] }> {
  const patched: ComparedNode[] = [];
  for (const [index, node] of withGroups(inputs.cluster, ofReused).nodes.entries()) {
    const { forms } = inputs.source.nodes[index] as SourceNode;
    const compared = inputs.nodes[index] as ComparedNode;
    const patches = patchesFor(node, reused);
    const base =
      patches.length > 0 ? await renderBase(inputs, node, forms, patches) : compared.base;
    patched.push({ ...compared, base });
  }
  const solver = inputs.solverFor(patched);
  const groups = new Map([
    ...ofReused,
    ...solver.findGroups(new Map([...inputs.groups, ...ofReused])),
  ]);
  const cluster = withGroups(inputs.cluster, groups);
  const currentPatches = () => [
    ...reused,
    ...patchFiles(solver.layers(), cluster, reused).map(parsePatch),
  ];
  const isUnsuitable = (patch: ReusedPatch) => {
    const undone = patch.hostnames.filter((hostname) => solver.contradicts([hostname], patch.byId));
    // A patch can stay in place even if some of its nodes override it.
    return (
      undone.length > 0 &&
      (!inPlace.patches.includes(patch) || undone.length === patch.hostnames.length)
    );
  };

  // This ends, because each further round has one section fewer to share.
  for (;;) {
    // Of two files that set the same value, only the less preferred one may be at fault.
    const findUnsuitable = () => reused.findLast(isUnsuitable);
    const differences = findUnsuitable()
      ? undefined
      : await solve({ ...inputs, cluster }, solver, currentPatches);
    const unsuitable = findUnsuitable();
    if (unsuitable || !differences) return { unsuitable: unsuitable ? [unsuitable] : reused };

    const secrets = { bundle: inputs.source.bundle, values: inputs.extractor.values };
    const { hasChanged, problems } = await suitNewNodes(cluster, solver, currentPatches, secrets);
    if (!hasChanged) return { patches: currentPatches(), reused, groups, differences, problems };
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

/**
 * Renders the solver's attempts exactly as a preview would, until nothing differs. After a failed
 * attempt, the solver escalates: it tries a broader patch for the values that are still wrong.
 *
 * @returns The differences that remain.
 */
async function solve(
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
