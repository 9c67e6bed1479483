/** Refuses objects that Flux may apply differently from how they are written. */
import { fieldError, objectNameOf, type SourceDocument } from "../documents.ts";
import { findPathChange } from "./patched-paths.ts";
import { changeError, declareChartHint, findChange } from "./patches.ts";
import { hasVariablePath, type Repository } from "./repository.ts";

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
  assertKnownPaths(repository, object);
  const change = findChange(repository, object, fields);
  if (change) throw changeError(object, change);
}

/**
 * Checks that it is known which Flux Kustomizations apply an object. An unknown variable in a path
 * thus refuses only the releases to which that path could lead.
 *
 * @throws {ConfigError} If a Flux Kustomization with an unknown or patched path may apply it.
 */
export function assertKnownPaths(repository: Repository, object: SourceDocument): void {
  assertNoPatchedPath(repository, object);
  // Search all kustomizations that include the file, directly or indirectly.
  const unresolved = repository.chainsTo(object.path).flat().find(hasVariablePath);
  if (!unresolved) return;
  const detail =
    `has a variable without a known value, and may lead to ${object.file}. Write the path in ` +
    "full, set the variable in the parent Kustomization's postBuild.substitute, " +
    declareChartHint;
  throw fieldError(unresolved, "spec.path", detail);
}

function assertNoPatchedPath(repository: Repository, object: SourceDocument): void {
  const change = findPathChange(repository, object);
  if (!change) return;
  const { owner: changedBy, key, kustomization } = change;
  const detail =
    `changes the path of the Kustomization ${objectNameOf(kustomization)}, which may then lead to ` +
    `${object.file}. Write the path in ${kustomization.file} instead, ${declareChartHint}`;
  throw fieldError(changedBy, key, detail);
}
