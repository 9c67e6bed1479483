/** Keeps the patches that several clusters have shared under their previous tool in one directory. */

import { basename, dirname, join, relative } from "node:path";
import type { Repository } from "../../config/apps/flux/repository.ts";
import { mainFiles } from "../../config/previous-tools.ts";
import { exists } from "../../util/reader.ts";
import { findOwnPatches, isAmong, type OwnPatches, patchesNamedBy } from "./old-files.ts";

/** No stack can have this folder's name. */
export const sharedDirectory = "stacks/_shared/patches";

/** How an import treats the patches that other clusters use too. */
export interface Sharing {
  /** The old files and folders whose copies go into the shared directory, which is new. */
  readonly sources: readonly string[];
  /** The shared directory, if an earlier import has written it. */
  readonly existing?: OwnPatches;
  /** The texts of its files, by their path from the project. */
  readonly files: ReadonlyMap<string, string>;
}

/**
 * Finds the old patches that another cluster's `topf.yaml` or `talconfig.yaml` refers to as well.
 *
 * @param declared - The paths in the stack's file, if it exists.
 */
export function findSharing(
  { projectRoot: root, texts }: Repository,
  oldFiles: readonly string[],
  declared: readonly string[],
): Sharing {
  const ownFolders = oldFiles.filter((path) => mainFiles.includes(basename(path))).map(dirname);
  const sources = [...texts.keys()]
    .filter((path) => mainFiles.includes(basename(path)))
    .filter((path) => !ownFolders.includes(dirname(relative(root, path))))
    .flatMap(patchesNamedBy)
    .map((path) => relative(root, path))
    .filter((path) => isAmong(oldFiles, path));
  if (!exists(join(root, sharedDirectory))) return { sources, files: new Map() };
  if (sources.length === 0 && !declared.includes(sharedDirectory))
    return { sources, files: new Map() };

  const files = [...texts]
    .map(([path, text]) => [relative(root, path), text] as const)
    .filter(([path]) => isAmong([sharedDirectory], path));
  return {
    sources: [],
    existing: findOwnPatches(root, [`${sharedDirectory}/`]),
    files: new Map(files),
  };
}

/** Whether a copy goes into the shared directory. Groups and nodes belong to one cluster. */
export const isShared = (sources: readonly string[], copy: { file: string; source: string }) =>
  isAmong(sources, copy.source) && /^(global|controller|worker)\//.test(copy.file);
