/**
 * Finds the kustomize patches that Flux applies to an object. A chain is the list of kustomizations
 * through which a file is included, innermost first. An owner is the kustomization that declares a
 * patch.
 */
import { dirname, resolve } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { exists } from "../../../util/reader.ts";
import { parseDocuments, stringsIn, valueAt } from "../../../util/yaml.ts";
import {
  fieldAt,
  fieldError,
  kindOf,
  listAt,
  mappingAt,
  objectNameOf,
  type SourceDocument,
  stringAt,
} from "../documents.ts";
import { includedPaths } from "../kustomize.ts";
import { findKustomization } from "../run-kustomize.ts";
import {
  type Chain,
  isFluxKustomization,
  type Repository,
  upToFluxKustomization,
} from "./repository.ts";

/** The workaround that ends each error about a Flux feature that phoebe cannot evaluate. */
export const declareChartHint =
  "or replace helmRelease in release.yaml with chart, version, repository and a values.yaml";

const patchKeys = ["patches", "spec.patches", "patchesStrategicMerge", "patchesJson6902"];

/** A patch, converted to a merge patch. Its file and line are those of its kustomization. */
export interface KustomizePatch extends SourceDocument {
  /** The operation and the dotted paths that it changes, if it was written as a JSON patch. */
  readonly operation?: { readonly op: string; readonly paths: readonly string[] };
  /** Set if it is not known whether the patch is applied, or which value it sets. */
  readonly isUncertain?: boolean;
}

/** A kustomization that may change an object, and the responsible key. */
export interface KustomizeChange {
  readonly owner: SourceDocument;
  readonly key: string;
}

/** Returns the patches that select an object, in the order in which they are applied. */
export function patchesFor(
  repository: Repository,
  object: SourceDocument,
  chain: Chain,
): KustomizePatch[] {
  const owners = transformersIn(repository, chain);
  return owners.flatMap((owner, index) =>
    patchKeys.flatMap((key) =>
      listAt(owner.content, key).flatMap((entry) => {
        const target = fieldAt(entry, "target");
        const namespaces = namespacesBefore(repository, object, owners, { owner, key });
        const isInFlux = key === "spec.patches";
        const knownTarget =
          isInFlux && target ? withoutVariables(mappingAt(entry, "target")) : target;
        const isUncertain =
          owner.isUncertain ||
          !isDeepStrictEqual(knownTarget, target) ||
          (isInFlux && owners.slice(index + 1).some(removesPatches));

        return readPatch(repository, owner, entry)
          .filter((patch) =>
            selects(knownTarget ?? implicitTarget(patch), object, owners.slice(0, index)),
          )
          .filter((patch) => selectsNamespace(knownTarget, patch, namespaces))
          .flatMap(toMergePatches)
          .map((patch) => ({ ...owner, operation: undefined, isUncertain, ...patch }));
      }),
    ),
  );
}

/** Returns all patches that a kustomization declares, with their targets. */
export function patchesIn(
  repository: Repository,
  owner: SourceDocument,
): (KustomizePatch & { target: unknown })[] {
  const entries = patchKeys.flatMap((key) => listAt(owner.content, key));
  return entries.flatMap((entry) =>
    readPatch(repository, owner, entry).flatMap((patch) => {
      const target = fieldAt(entry, "target") ?? implicitTarget(patch);
      return toMergePatches(patch).map((each) => ({
        ...owner,
        operation: undefined,
        target,
        ...each,
      }));
    }),
  );
}

const toMergePatches = (patch: unknown) =>
  Array.isArray(patch) ? patch.flatMap(fromJsonPatch) : [{ content: patch }];

/** Whether a target may select an object, judging only by kind and name. */
export function maySelect(target: unknown, object: SourceDocument): boolean {
  const [kind, name] = ["kind", "name"].map((key) => stringAt(target, key));
  return selects(withoutVariables({ kind, name }), object, []);
}

const withoutVariables = (target: object) =>
  Object.fromEntries(Object.entries(target).filter(([, value]) => !String(value).includes("${")));

/** Whether a patch may remove or replace entries in a Flux Kustomization's `spec.patches`. */
const removesPatches = (patch: KustomizePatch) =>
  changesField(patch, "spec.patches") && patch.operation?.paths[0] !== "spec.patches.-";

/** Returns the namespaces that an object has had when a patch is applied, oldest first. */
function namespacesBefore(
  repository: Repository,
  object: SourceDocument,
  owners: Chain,
  { owner, key }: KustomizeChange,
): string[] {
  // Flux merges its settings into the kustomization file at its path, so they are one layer.
  const flux = owners.find(isFluxKustomization);
  const isAtSyncPath = ({ path }: SourceDocument) =>
    flux && dirname(path) === repository.folderOf(flux);
  const namespaces = owners
    .slice(0, owners.indexOf(owner))
    .filter((each) => !isAtSyncPath(each))
    .flatMap(({ content }) => stringAt(content, "namespace") ?? []);

  // kustomize applies only `patchesJson6902` after the `namespace` of the same kustomization.
  const override = isAtSyncPath(owner)
    ? stringAt(flux?.content, "spec.targetNamespace")
    : undefined;
  const layerNamespace = override ?? stringAt(owner.content, "namespace");
  if (layerNamespace && key === "patchesJson6902") namespaces.push(layerNamespace);
  return [stringAt(object.content, "metadata.namespace") ?? "default", ...namespaces];
}

/**
 * Whether a patch applies to an object that has had these namespaces. A `target` must match the
 * first or the last of them. A patch without a `target` may name any of them.
 */
function selectsNamespace(target: unknown, patch: unknown, namespaces: readonly string[]): boolean {
  const pattern = target ? stringAt(target, "namespace") : stringAt(patch, "metadata.namespace");
  const candidates = target ? [namespaces[0], namespaces.at(-1)] : namespaces;
  if (!pattern || pattern.includes("${")) return true;
  return candidates.some((each = "") => mayMatch(pattern, each));
}

/** Go's regular expressions differ from ours. One that cannot be compiled counts as matching. */
function mayMatch(pattern: string, text: string): boolean {
  try {
    return new RegExp(`^(${pattern})$`).test(text);
  } catch {
    return true;
  }
}

/** Whether a patch sets, replaces or removes anything at a dotted path. */
export function changesField({ content, operation }: KustomizePatch, field: string): boolean {
  if (operation) return operation.paths.some((path) => overlaps(path, field));
  // In a merge patch, the name and namespace only identify the target.
  if (field.startsWith("metadata.")) return false;
  const replacesParent = field.split(".").some((_, depth, keys) => {
    const parent = valueAt(content, ...keys.slice(0, depth));
    return (
      (depth > 0 && parent === null) || /replace|delete/.test(stringAt(parent, "$patch") ?? "")
    );
  });
  return replacesParent || fieldAt(content, field) !== undefined;
}

const overlaps = (a: string, b: string) => `${a}.`.startsWith(`${b}.`) || b.startsWith(`${a}.`);

/** Returns the chain's first Flux Kustomization, followed by the patches that its parent adds. */
export function fluxKustomizationIn(
  repository: Repository,
  chain: Chain,
): readonly KustomizePatch[] {
  const index = chain.findIndex(isFluxKustomization);
  const found = chain[index];
  return found ? [found, ...patchesFor(repository, found, chain.slice(index + 1))] : [];
}

/** Returns the kustomizations that transform a chain's file. Components precede their owner. */
function transformersIn(repository: Repository, chain: Chain): readonly KustomizePatch[] {
  const visited = new Set<string>();
  const withComponents = (owner: SourceDocument): Chain => [
    ...includedPaths(owner, ["components"]).flatMap(readComponent),
    owner,
  ];
  const readComponent = (folder: string): Chain => {
    const path = visited.has(folder) ? undefined : findKustomization(folder);
    visited.add(folder);
    return path ? repository.documentsIn(path).flatMap(withComponents) : [];
  };

  const files = upToFluxKustomization(chain).filter((each) => !isFluxKustomization(each));
  const flux = fluxKustomizationIn(repository, chain);
  const base = resolve(repository.gitRoot, stringAt(flux[0]?.content, "spec.path") ?? "");
  const fluxComponents = flux
    .flatMap(({ content }) => listAt(content, "spec.components"))
    .map((entry) => resolve(base, String(entry)));
  return [...files.flatMap(withComponents), ...fluxComponents.flatMap(readComponent), ...flux];
}

function readPatch(repository: Repository, owner: SourceDocument, entry: unknown): unknown[] {
  const source = stringAt(entry, "patch") ?? stringAt(entry, "path") ?? String(entry);
  const path = resolve(dirname(owner.path), source);
  const documents = exists(path)
    ? repository.documentsIn(path)
    : parseDocuments(owner.file, source, { kubernetes: true });
  return documents.map(({ content }) => content);
}

const implicitTarget = (patch: unknown) => ({
  kind: stringAt(patch, "kind"),
  name: stringAt(patch, "metadata.name"),
});

function fromJsonPatch(
  entry: unknown,
): Pick<KustomizePatch, "content" | "operation" | "isUncertain">[] {
  const keysOf = (pointer: string) => (stringAt(entry, pointer) ?? "").split("/").slice(1);
  const content = keysOf("path").reduceRight<unknown>(
    (value, key) => (/^(-|\d+)$/.test(key) ? [value] : { [key]: value }),
    fieldAt(entry, "value") ?? null,
  );
  const op = stringAt(entry, "op") ?? "";
  const pointers = op === "move" ? ["path", "from"] : ["path"];
  const patch = {
    content,
    operation: { op, paths: pointers.map((each) => keysOf(each).join(".")) },
  };
  if (op === "test") return [];
  return [op === "move" || op === "copy" ? { ...patch, isUncertain: true } : patch];
}

/**
 * Whether a patch's `target` selects an object. Criteria that are not evaluated count as matching,
 * so that no patch is overlooked.
 *
 * @param earlier - The kustomizations that have already added their metadata to the object.
 */
function selects(target: unknown, object: SourceDocument, earlier: Chain): boolean {
  const matches = (key: string, value = "") => mayMatch(stringAt(target, key) ?? ".*", value);
  const matchesSelector = (key: string, sources: readonly object[]) =>
    (stringAt(target, key)?.split(/,(?![^(]*\))/) ?? []).every((requirement) =>
      meetsRequirement(Object.assign({}, ...sources), requirement),
    );

  const added = earlier.map(({ content }) => content);
  const labels = added.flatMap((content) => [
    ...listAt(content, "labels").map((entry) => mappingAt(entry, "pairs")),
    mappingAt(content, "commonLabels"),
  ]);
  const annotations = added.map((content) => mappingAt(content, "commonAnnotations"));
  return (
    matches("kind", kindOf(object)) &&
    matches("name", objectNameOf(object)) &&
    matchesSelector("labelSelector", [mappingAt(object.content, "metadata.labels"), ...labels]) &&
    matchesSelector("annotationSelector", [
      mappingAt(object.content, "metadata.annotations"),
      ...annotations,
    ])
  );
}

function meetsRequirement(labels: Record<string, unknown>, requirement: string): boolean {
  const [, negation, name] = /^\s*(!?)([\w./-]+)\s*$/.exec(requirement) ?? [];
  if (name) return negation ? !(name in labels) : name in labels;

  const [, key, operator = "", list = ""] =
    /^\s*([\w./-]+)\s*(!=|==?| notin | in )(.*)$/s.exec(requirement) ?? [];
  if (!key) return true;
  const isListed = list.split(/[\s(),]+/).includes(String(labels[key]));
  return /!|not/.test(operator) ? !isListed : isListed;
}

/** Creates the error for a change to an object that cannot be evaluated. */
export function changeError(object: SourceDocument, change: KustomizeChange): Error {
  const detail =
    `changes the ${kindOf(object)} ${objectNameOf(object)}, and phoebe does not evaluate that. ` +
    `Move the change to ${object.file}, ${declareChartHint}`;
  return fieldError(change.owner, change.key, detail);
}

/** Returns a kustomization that may change one of an object's fields, and the responsible key. */
export function findChange(
  repository: Repository,
  object: SourceDocument,
  fields: readonly string[],
): KustomizeChange | undefined {
  for (const chain of repository.chainsTo(object.path)) {
    const patch = patchesFor(repository, object, chain).find((each) =>
      fields.some((field) => changesField(each, field)),
    );
    const [, ...parentPatches] = fluxKustomizationIn(repository, chain);
    const move = parentPatches.find(
      (each) =>
        fields.includes("metadata.namespace") &&
        ["spec.targetNamespace", "spec.path"].some((field) => changesField(each, field)),
    );
    const patcher = patch ?? move;
    if (patcher) return { owner: patcher, key: "patches" };

    const transformer = findTransformer(repository, object, fields, chain);
    if (transformer) return transformer;
  }
  return undefined;
}

/** Like {@link findChange}, for everything but patches in one chain. */
export function findTransformer(
  repository: Repository,
  object: SourceDocument,
  fields: readonly string[],
  chain: Chain,
): KustomizeChange | undefined {
  const owners = transformersIn(repository, chain);
  for (const owner of owners) {
    const key = findTransformingKey(repository, owner, { object, fields, owners });
    if (key) return { owner, key };
  }
  return undefined;
}

/** Kustomization keys that phoebe does not evaluate: they rename objects or can change anything. */
const opaqueKeys = [
  "namePrefix",
  "nameSuffix",
  "spec.namePrefix",
  "spec.nameSuffix",
  "transformers",
];

/** Returns the selectors of a kustomization's replacements that write to one of the fields. */
export function replacementTargetsIn(
  repository: Repository,
  owner: SourceDocument,
  fields: readonly string[],
): unknown[] {
  const isAffected = (path: unknown) => fields.some((field) => overlaps(String(path), field));
  return listAt(owner.content, "replacements")
    .flatMap((entry) => (fieldAt(entry, "path") ? readPatch(repository, owner, entry) : [entry]))
    .flat()
    .flatMap((replacement) => listAt(replacement, "targets"))
    .filter((target) => listAt(target, "fieldPaths").some(isAffected))
    .map((target) => fieldAt(target, "select"));
}

function findTransformingKey(
  repository: Repository,
  owner: SourceDocument,
  subject: { object: SourceDocument; fields: readonly string[]; owners: Chain },
): string | undefined {
  const { object, fields, owners } = subject;
  const isReplaced = replacementTargetsIn(repository, owner, fields).some((target) =>
    selects(target, object, owners),
  );
  if (isReplaced) return "replacements";
  if (listAt(owner.content, "spec.components").join().includes("${")) return "spec.components";

  const images = fields
    .flatMap((field) => stringsIn(fieldAt(object.content, field)))
    .map((text) => text.replace(/(:[^/@]*)?(@.*)?$/, ""));
  const imageKey = ["images", "spec.images"].find((key) =>
    listAt(owner.content, key).some((entry) => images.includes(String(fieldAt(entry, "name")))),
  );
  return imageKey ?? opaqueKeys.find((key) => stringsIn(fieldAt(owner.content, key)).some(Boolean));
}
