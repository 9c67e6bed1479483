/** Finds the files from which another tool has generated an imported cluster's machine configs. */
import { existsSync, globSync, lstatSync, readdirSync, realpathSync, statSync } from "node:fs";
import { basename, dirname, join, relative, resolve } from "node:path";
import type { Repository } from "../../config/apps/flux/repository.ts";
import { generatedTag } from "../../config/machines/overridden-values.ts";
import {
  findMainFiles,
  findTopLevelValue,
  mainFiles as mainFileNames,
} from "../../config/previous-tools.ts";
import { attempt, UserError } from "../../util/errors.ts";
import { isNeverInput } from "../../util/file-names.ts";
import { explainFailure } from "../../util/files.ts";
import { isIgnored, isInside, listFilteredFiles } from "../../util/git.ts";
import { exists, listTree, readOptionalText, resolveInRepository } from "../../util/reader.ts";
import { resemblesPatch } from "./old-patches.ts";
import { patchPathsIn, withoutComments, withoutExpressions } from "./talconfig.ts";

/** What those tools, and most scripts around talosctl, keep beside the main file. */
const companions = ["patches", "talenv{,.sops}.{yaml,yml}", "schematic*.{yaml,yml}*"];

/** The folders of TOPF's patches, for all nodes, for each role and for single nodes. */
const topfFolders = ["all", "control-plane", "worker", "node"];

const isDirectory = (path: string) => existsSync(path) && statSync(path).isDirectory();

/**
 * Returns the files and folders that phoebe does not read, so that an edit there has no effect. The
 * paths are relative to the project, and those of folders end in "/".
 *
 * @param used - The paths that the project's stacks name.
 */
export function findOldFiles(root: string, clusterName: string, used: readonly string[]): string[] {
  const unignored = findMainFiles(root, clusterName);
  const mainFiles = unignored.length > 0 ? unignored : findMainFiles(root, clusterName, "all");
  const beside = [root, ...mainFiles.map(dirname)].flatMap((cwd) =>
    globSync(companions, { cwd }).map((name) => join(cwd, name)),
  );
  const isUsed = (path: string) => used.some((other) => isInside(path, resolve(root, other)));
  return [...new Set([...mainFiles, ...beside.sort(), ...mainFiles.flatMap(patchesNamedBy)])]
    .filter((path) => !isUsed(path))
    .map((path) => `${relative(root, path)}${isDirectory(path) ? "/" : ""}`);
}

/**
 * Returns the patch folders of a `topf.yaml`, or the files and top folders of the patches that a
 * `talconfig.yaml` refers to, as in `"@./a/b.yaml"`.
 */
export function patchesNamedBy(path: string): string[] {
  const folder = dirname(path);
  const text = withoutExpressions(readOptionalText(folder, basename(path)) ?? "");
  const patchesDir = findTopLevelValue(text, "patchesDir") ?? ".";
  const names = basename(path).startsWith("topf")
    ? topfFolders.map((name) => join(patchesDir, name))
    : patchPathsIn(text).flatMap(topOf);
  return names.map((name) => join(folder, name)).filter(exists);
}

/** Returns the first part of a relative path, or all of a path that starts with `../`. */
const topOf = (path: string) => /^(?:\.\/)?(\.\.\/\S+|\.?\w[\w.-]*)/.exec(path)?.[1] ?? [];

/**
 * Lists the single files that the old tool may have read: those in the old folders, even behind a
 * link, and the patches that a `talconfig.yaml` refers to, even if they are missing.
 *
 * @param oldFiles - The result of {@link findOldFiles}. The returned paths have the same base.
 */
export function listOldInputs(root: string, oldFiles: readonly string[]): string[] {
  // The depth is limited, because a link can lead back to its own folder.
  const expand = (path: string, depth: number): string[] => {
    const absolute = resolve(root, path);
    if (!isDirectory(absolute)) return exists(absolute) ? [path] : [];
    if (depth === 0) return [];
    return explainFailure(path, () => readdirSync(absolute))
      .filter((name) => !name.startsWith("."))
      .flatMap((name) => expand(join(path, name), depth - 1));
  };
  const named = oldFiles
    .filter((path) => basename(path).startsWith("talconfig."))
    .flatMap((path) => patchFilesIn(resolve(root, path)))
    .map((path) => relative(root, path));
  return [...new Set([...oldFiles.flatMap((path) => expand(path, 3)), ...named])];
}

/** Returns the patch files that a `talconfig.yaml` refers to, outside comments and without variables. */
function patchFilesIn(path: string): string[] {
  const text = readOptionalText(dirname(path), basename(path)) ?? "";
  return patchPathsIn(withoutComments(text))
    .filter((name) => /^[\w./-]+\.(ya?ml|json)$/.test(name))
    .map((name) => resolve(dirname(path), name));
}

/**
 * Returns the YAML files that an import may copy into the stack `name`, by their path from the
 * project. First come the stack's own files that the user has commented, and then the old files.
 * Files outside the project are only searched if there are no old files, and those of another
 * cluster's `talconfig.yaml` or `topf.yaml` never. A link to an ignored file is left out, and so is
 * a file that a filter such as git-crypt protects.
 */
export function listReusableFiles(
  { projectRoot: root, texts }: Repository,
  name: string,
  oldFiles: readonly string[],
): Map<string, string> {
  const linksToIgnored = (path: string) =>
    lstatSync(path).isSymbolicLink() && isIgnored(root, resolveInRepository(root, path));
  const filtered = new Set(listFilteredFiles(root));
  const files = [...texts]
    .filter(([path]) => !linksToIgnored(path) && !filtered.has(realpathSync.native(path)))
    .map(([path, text]) => [relative(root, path), text] as const);
  const own = files.filter(
    ([path, text]) =>
      path.startsWith(`stacks/${name}/`) &&
      commentsIn(text).some((comment) => !comment.startsWith(generatedTag)),
  );
  const ofOtherClusters = files
    .filter(([path]) => mainFileNames.includes(basename(path)) && !oldFiles.includes(path))
    .map(([path]) => dirname(path))
    .filter((folder) => !mainFileNames.some((main) => oldFiles.includes(join(folder, main))));
  const old = files.filter(([path]) => isAmong(oldFiles, path));
  const others = files
    .filter(([path]) => oldFiles.length === 0 || isInside(".", path))
    .filter(([path]) => !isAmong(["stacks", ...ofOtherClusters], path));
  return new Map([...own, ...old, ...others]);
}

/** Whether a path is one of these, or below one. */
export const isAmong = (paths: readonly string[], path: string) =>
  paths.some((other) => isInside(other, path));

/** A directory of patches that the repository already has. Paths are relative to the project. */
export interface OwnPatches {
  readonly directory: string;
  /** All that phoebe would read, refuse or warn of, including what git ignores. */
  readonly files: readonly string[];
}

/** Finds the old directory that has folders of phoebe's layout. A stack's is inside the project. */
export function findOwnPatches(root: string, oldFiles: readonly string[]): OwnPatches | undefined {
  for (const path of oldFiles.filter((each) => each.endsWith("/") && isInside(".", each))) {
    const tree = attempt(() => listTree(root, path));
    const names = tree instanceof UserError ? [] : tree.filter((name) => !isNeverInput(name));
    if (names.some((name) => /^(global|controller|worker|nodes|groups)\//.test(name)))
      return { directory: path.slice(0, -1), files: names.map((name) => join(path, name)) };
  }
  return undefined;
}

/** Adds the originals of the copied files to the old files. */
export const withCopiedFiles = (oldFiles: readonly string[], copied: readonly string[]) => [
  ...oldFiles,
  ...copied.filter((path) => !isAmong(["stacks", ...oldFiles], path)),
];

/** Returns the comments in a YAML text, except those that are meant for a program. */
const commentsIn = (text: string) =>
  [...text.matchAll(/(?<=^|\s)#+(.*)/gm)]
    .map(([, comment = ""]) => comment.trim())
    .filter((comment) => /\w/.test(comment))
    .filter((comment) => !/^(renovate:|yaml-language-server:|ENC\[)/.test(comment));

/**
 * Counts the lines of comments that the written files lack, for each old file that has any. A patch
 * beside an old file counts too.
 */
export function countLostComments(
  oldFiles: readonly string[],
  files: ReadonlyMap<string, string>,
  written: Iterable<string>,
): Map<string, number> {
  const folders = oldFiles.map(dirname);
  const kept = new Set([...written].flatMap(commentsIn));
  const counts = [...files]
    .filter(
      ([path, text]) =>
        isAmong(oldFiles, path) || (folders.includes(dirname(path)) && resemblesPatch(text)),
    )
    .map(([path, text]) => {
      const lost = commentsIn(text).filter((comment) => !kept.has(comment));
      return [path, lost.length] as const;
    });
  return new Map(counts.filter(([, count]) => count > 0));
}
