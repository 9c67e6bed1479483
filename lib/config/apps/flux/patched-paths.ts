/**
 * Finds the patches and replacements that change a Flux Kustomization's `spec.path`. `Repository`
 * follows paths only as they are written, so it would miss that such a Kustomization applies a
 * file. An owner is the kustomization that declares the patch or replacement.
 */
import { UserError } from "../../../util/errors.ts";
import { type SourceDocument, stringAt } from "../documents.ts";
import { isKustomizationFile } from "../kustomize.ts";
import type { Kustomization } from "./instance.ts";
import {
  changesField,
  type KustomizeChange,
  maySelect,
  patchesIn,
  replacementTargetsIn,
} from "./patches.ts";
import { type Repository, withSyncPath } from "./repository.ts";

/** A change to a Flux Kustomization's path. */
interface PathChange extends KustomizeChange {
  /** The Flux Kustomization, with its new path. */
  readonly kustomization: Kustomization;
}

/** A path that a kustomization's `key` gives to the objects that `target` selects. */
interface Assignment {
  readonly key: string;
  readonly target: unknown;
  readonly path: string;
}

const pathField = "spec.path";

/** Stands for a path that is copied from elsewhere. Like any variable, it matches every folder. */
const unknownPath = `\${unknown}`;

const cache = new WeakMap<Repository, readonly PathChange[]>();

/** Returns a change in this cluster after which a Flux Kustomization may apply an object. */
export function findPathChange(
  repository: Repository,
  object: SourceDocument,
): PathChange | undefined {
  const allChanges = cache.get(repository) ?? readPathChanges(repository);
  cache.set(repository, allChanges);

  const applied = new Set(allChanges.filter(({ owner }) => repository.isApplied(owner)));
  for (const change of applied) {
    const leadsTo = ({ path }: SourceDocument) => repository.mayLeadTo(change.kustomization, path);
    if (leadsTo(object)) return change;
    // The new path may bring further changes into the cluster.
    for (const next of allChanges.filter(({ owner }) => leadsTo(owner))) applied.add(next);
  }
  return undefined;
}

function readPathChanges(repository: Repository): PathChange[] {
  const { fluxKustomizations } = repository;
  const files = [...repository.texts]
    .filter(([path, text]) => isKustomizationFile(path) && /patches|replacements/.test(text))
    .flatMap(([path]) => repository.documentsIn(path));

  return [...files, ...fluxKustomizations].flatMap((owner: Kustomization) =>
    assignmentsIn(repository, owner.generator ?? owner).flatMap(({ key, target, path }) =>
      fluxKustomizations
        .filter((each) => maySelect(target, each))
        .map((each) => ({ owner, key, kustomization: withSyncPath(each, path) })),
    ),
  );
}

function assignmentsIn(repository: Repository, owner: SourceDocument): Assignment[] {
  try {
    const replaced = replacementTargetsIn(repository, owner, [pathField]).map((target) => ({
      key: "replacements",
      target,
      path: unknownPath,
    }));
    return [...replaced, ...patchedPathsIn(repository, owner)];
  } catch (error) {
    // Flux cannot build a kustomization with an invalid patch, so it changes nothing.
    if (error instanceof UserError) return [];
    throw error;
  }
}

/** Also reads the patches that a patch passes down to another Flux Kustomization. */
function patchedPathsIn(repository: Repository, owner: SourceDocument): Assignment[] {
  return patchesIn(repository, owner).flatMap((patch) => {
    const { content, target, isUncertain } = patch;
    const nested = assignmentsIn(repository, patch);
    if (!changesField(patch, pathField) || stringAt(content, "$patch") === "delete") return nested;
    const path = isUncertain ? unknownPath : (stringAt(content, pathField) ?? "./");
    return [{ key: "patches", target, path }, ...nested];
  });
}
