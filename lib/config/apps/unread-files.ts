/** Finds the files in an app folder that have no place in its layout (read.ts). */
import type { Dirent } from "node:fs";
import { basename, join, relative, resolve } from "node:path";
import { findSimilar } from "../../util/config-error.ts";
import { attempt } from "../../util/errors.ts";
import { asYamlName } from "../../util/file-names.ts";
import { isFolder, listFolder, listTree, readText } from "../../util/reader.ts";
import { adviseRenaming, type UnreadFile } from "../unread-files.ts";
import { isManifestFile } from "./kustomize.ts";
import { findKustomization } from "./run-kustomize.ts";

/** What one level of an app folder holds. */
interface Level {
  readonly files: readonly string[];
  /** The name of the level's folder of manifests. */
  readonly manifests?: string;
  /** The level of any other folder. */
  readonly below?: Level;
  /** For a file whose name resembles none of `files`. */
  readonly advice: string;
}

const releaseLevel: Level = {
  files: ["release.yaml", "values.yaml"],
  manifests: "after",
  advice: "List it in valuesFiles, or move it to after/",
};
const namespaceLevel: Level = {
  files: ["namespace.yaml"],
  manifests: "manifests",
  below: releaseLevel,
  advice: "Move it to manifests/, or to a release's folder",
};
const topLevel: Level = {
  files: ["flux.yaml"],
  below: namespaceLevel,
  advice: "Move it to <namespace>/manifests/",
};

/** Lists the files below a folder of `phoebe:apps` that are not read for their name or place. */
export function findUnreadAppFiles(root: string, folder: string, level = topLevel): UnreadFile[] {
  return listFolder(root, folder).flatMap((entry): UnreadFile[] => {
    const path = join(folder, entry.name);
    if (entry.name === level.manifests) return findUnreadManifests(root, path);
    if (entry.isDirectory() && level.below) return findUnreadAppFiles(root, path, level.below);
    if (entry.isDirectory()) return filesOf(root, path, entry, level.advice);
    const advice = isLinkToFolder(root, path, entry) ? linkAdvice : adviceFor(root, path, level);
    return advice ? [{ path, advice }] : [];
  });
}

/** Says what to do with a file. Undefined if the file is read. */
function adviceFor(root: string, path: string, { files, advice }: Level): string | undefined {
  if (files.includes(basename(path))) return undefined;
  const name = findSimilar(asYamlName(path), files);
  return name ? adviseRenaming(root, path, name) : advice;
}

function findUnreadManifests(root: string, folder: string): UnreadFile[] {
  if (!isFolder(root, folder)) return [];
  const kustomization = findKustomization(resolve(root, folder));
  if (kustomization) return findUnlisted(root, folder, kustomization);
  return listFolder(root, folder).flatMap((entry): UnreadFile[] => {
    const path = join(folder, entry.name);
    if (entry.isDirectory()) return findUnreadManifests(root, path);
    if (isManifestFile(entry.name)) return [];
    const isLink = isLinkToFolder(root, path, entry);
    return [{ path, advice: isLink ? linkAdvice : adviseRenaming(root, path) }];
  });
}

/** Lists what a kustomization does not mention. An entry that is commented out counts as meant. */
function findUnlisted(root: string, folder: string, kustomization: string): UnreadFile[] {
  const text = readText(root, kustomization);
  const names = new Set(text.split(/[\s"'#=,/[\]{}]+/));
  const isMentioned = (name: string) => names.has(name) || (/\s/.test(name) && text.includes(name));
  const advice = `List it in ${relative(root, kustomization)}`;
  return listFolder(root, folder).flatMap((entry) => {
    const path = join(folder, entry.name);
    if (entry.name === basename(kustomization)) return [];
    if (!isMentioned(entry.name)) return filesOf(root, path, entry, advice);
    const nested = entry.isDirectory() && findKustomization(resolve(root, path));
    return nested ? findUnlisted(root, path, nested) : [];
  });
}

const linkAdvice = "Links to folders are not followed here. Replace it with a folder";

const isLinkToFolder = (root: string, path: string, entry: Dirent) =>
  entry.isSymbolicLink() && attempt(() => isFolder(root, path)) === true;

/** Returns a skipped file, or all the files of a skipped folder. */
const filesOf = (root: string, path: string, entry: Dirent, advice: string): UnreadFile[] =>
  entry.isDirectory()
    ? listTree(root, path).map((name) => ({ path: join(path, name), folder: path, advice }))
    : [{ path, advice }];
