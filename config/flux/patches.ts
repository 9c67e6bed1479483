/** Finds the kustomize patches that Flux applies to an object. */
import { existsSync } from "node:fs";
import { dirname, resolve } from "node:path";
import {
  fieldAt,
  fieldError,
  kindOf,
  listAt,
  mappingAt,
  nameOf,
  type SourceDocument,
  stringAt,
} from "../documents.ts";
import { findKustomization, includedPaths } from "../kustomize.ts";
import { parseDocuments } from "../yaml.ts";
import { buildersIn, type Chain, isFluxKustomization, type Repository } from "./repository.ts";

/** The way out of everything in Flux's files that phoebe cannot evaluate. */
export const declareInstead =
  "or replace helmRelease in release.yaml with chart, version, repository and a values.yaml";

const patchKeys = ["patches", "spec.patches", "patchesStrategicMerge", "patchesJson6902"];

/**
 * Returns the patches that select an object, each at the location of its kustomization.
 * JSON patches are converted to the shape of merge patches.
 */
function patchesFor(repository: Repository, object: SourceDocument, chain: Chain): Chain {
  return transformersIn(repository, chain).flatMap((owner) =>
    patchKeys
      .flatMap((key) => listAt(owner.content, key))
      .flatMap((entry) =>
        readPatch(repository, owner, entry).filter((patch) =>
          selects(fieldAt(entry, "target") ?? implicitTarget(patch), object),
        ),
      )
      .flatMap((patch) => (Array.isArray(patch) ? patch.map(toMergePatch) : [patch]))
      .map((content) => ({ ...owner, content })),
  );
}

/** Returns the chain's first Flux Kustomization, followed by the patches that its parent adds. */
export function fluxKustomizationIn(repository: Repository, chain: Chain): Chain {
  const index = chain.findIndex(isFluxKustomization);
  const found = chain[index];
  return found ? [found, ...patchesFor(repository, found, chain.slice(index + 1))] : [];
}

function transformersIn(repository: Repository, chain: Chain): Chain {
  const files = buildersIn(chain).filter((each) => !isFluxKustomization(each));
  const flux = fluxKustomizationIn(repository, chain);
  const base = resolve(repository.top, stringAt(flux[0]?.content, "spec.path") ?? "");
  const folders = new Set([
    ...files.flatMap((file) => includedPaths(file, ["components"])),
    ...flux
      .flatMap(({ content }) => listAt(content, "spec.components"))
      .map((entry) => resolve(base, String(entry))),
  ]);

  const components: SourceDocument[] = [];
  for (const folder of folders) {
    const path = findKustomization(folder);
    const [component] = path ? repository.documentsIn(path) : [];
    if (!component) continue;
    components.push(component);
    for (const nested of includedPaths(component, ["components"])) folders.add(nested);
  }
  return [...files, ...components, ...flux];
}

function readPatch(repository: Repository, owner: SourceDocument, entry: unknown): unknown[] {
  const source = stringAt(entry, "patch") ?? stringAt(entry, "path") ?? String(entry);
  const path = resolve(dirname(owner.path), source);
  const documents = existsSync(path)
    ? repository.documentsIn(path)
    : parseDocuments(owner.file, source, { kubernetes: true });
  return documents.map(({ content }) => content);
}

const implicitTarget = (patch: unknown) => ({
  kind: stringAt(patch, "kind"),
  name: stringAt(patch, "metadata.name"),
});

function toMergePatch(operation: unknown): unknown {
  const keys = (stringAt(operation, "path") ?? "").split("/").slice(1);
  return keys.reduceRight<unknown>(
    (value, key) => (/^(-|\d+)$/.test(key) ? [value] : { [key]: value }),
    fieldAt(operation, "value") ?? null,
  );
}

/** Criteria that are not evaluated count as matching, so that no patch is overlooked. */
function selects(target: unknown, object: SourceDocument): boolean {
  const matches = (key: string, value = "") =>
    new RegExp(`^(${stringAt(target, key) ?? ".*"})$`).test(value);
  const labels = mappingAt(object.content, "metadata.labels");
  const requirements = stringAt(target, "labelSelector")?.split(/,(?![^(]*\))/) ?? [];
  return (
    matches("kind", kindOf(object)) &&
    matches("name", nameOf(object)) &&
    requirements.every((requirement) => meetsRequirement(labels, requirement))
  );
}

function meetsRequirement(labels: Record<string, unknown>, requirement: string): boolean {
  const [, key, operator = "", list = ""] =
    /^\s*([\w./-]+)\s*(!=|==?| notin | in )(.*)$/s.exec(requirement) ?? [];
  if (!key) return true;
  const isListed = list.split(/[\s(),]+/).includes(String(labels[key]));
  return /!|not/.test(operator) ? !isListed : isListed;
}

/**
 * Ensures that Flux sees these fields of an object as they are written in its file.
 *
 * @param fields - Dotted paths, such as `spec.values`.
 * @throws {ConfigError} At the kustomization that changes one of them.
 */
export function assertUnpatched(
  repository: Repository,
  object: SourceDocument,
  fields: readonly string[],
): void {
  const repair =
    `changes the ${kindOf(object)} ${nameOf(object)}, and phoebe does not evaluate that. ` +
    `Move the change to ${object.file}, ${declareInstead}`;

  for (const chain of repository.chainsTo(object.path)) {
    const patch = patchesFor(repository, object, chain).find(({ content }) =>
      fields.some((field) => fieldAt(content, field) !== undefined),
    );
    if (patch) throw fieldError(patch, "patches", repair);

    for (const owner of transformersIn(repository, chain)) {
      const key = renamingKeys.find((each) => fieldAt(owner.content, each));
      if (key) throw fieldError(owner, key, repair);
      if (replacesAny(repository, owner, object, fields))
        throw fieldError(owner, "replacements", repair);
    }
  }
}

const renamingKeys = ["namePrefix", "nameSuffix", "spec.namePrefix", "spec.nameSuffix"];

function replacesAny(
  repository: Repository,
  owner: SourceDocument,
  object: SourceDocument,
  fields: readonly string[],
): boolean {
  return listAt(owner.content, "replacements")
    .flatMap((entry) => (fieldAt(entry, "path") ? readPatch(repository, owner, entry) : [entry]))
    .flat()
    .flatMap((replacement) => listAt(replacement, "targets"))
    .filter((target) => selects(fieldAt(target, "select"), object))
    .flatMap((target) => listAt(target, "fieldPaths"))
    .some((path) => fields.some((field) => String(path).startsWith(field)));
}
