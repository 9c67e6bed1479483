/** Lists and parses the files that a stack is made from. Paths are relative to the project. */

import { existsSync, realpathSync, statSync } from "node:fs";
import { basename, dirname, join, relative } from "node:path";
import { findKustomization } from "../../config/apps/run-kustomize.ts";
import { patchDirectoriesOf, patchFoldersOf } from "../../config/machines/patch-files.ts";
import type { Cluster } from "../../config/schema.ts";
import { attempt, UserError } from "../../util/errors.ts";
import { isNeverInput } from "../../util/file-names.ts";
import { isInside } from "../../util/git.ts";
import { exists, isFolder, listTree, readBytes, readText } from "../../util/reader.ts";
import { stringsIn, valueAt } from "../../util/values.ts";
import { parseDocuments } from "../../util/yaml.ts";

/** A stack's files, with symbolic links resolved. */
export interface InputFiles {
  readonly all: readonly string[];
  readonly patches: readonly string[];
  readonly schematics: readonly string[];
  /** The files of Kubernetes objects. Pulumi applies them, so a plan does not list their changes. */
  readonly manifests: readonly string[];
}

const isRelease = (file: string) => /^release\.ya?ml$/.test(basename(file));

/** Whether a file in `phoebe:apps` may hold Kubernetes objects that Pulumi keeps up to date. */
const isManifest = (file: string) =>
  /\.(ya?ml|json)$/.test(file) && !/^(release|values|flux)\./.test(basename(file));

/** Lists the patches that a stack's nodes get, their schematics, and the files of the apps. */
export function listInputFiles(root: string, cluster: Cluster): InputFiles {
  const filesIn = (folder: string) =>
    (exists(join(root, folder)) ? listTree(root, folder) : [])
      .filter((name) => !isNeverInput(name))
      .map((name) => join(folder, name));
  const layers = [...new Set(cluster.nodes.flatMap(patchFoldersOf))];
  const patches = patchDirectoriesOf(cluster)
    .flatMap((directory) => layers.flatMap((layer) => filesIn(join(directory, layer))))
    .filter((file) => /\.ya?ml$/.test(file));
  const schematics = cluster.nodes.flatMap((node) => node.schematic ?? cluster.schematic ?? []);
  const apps = [cluster.apps].flat().flatMap(filesIn);
  const included = listIncluded(root, apps);
  const values = apps
    .filter(isRelease)
    .flatMap((file) => contentOf(file, readText(root, file)))
    .flatMap((release) =>
      stringsIn([valueAt(release, "valuesFiles"), valueAt(release, "helmRelease")]),
    );

  const resolve = (files: readonly string[]) => {
    const existing = files.filter((file) => exists(join(root, file)) && !isFolder(root, file));
    const real = existing.map((file) =>
      relative(realpathSync(root), realpathSync(join(root, file))),
    );
    return [...new Set(real)].sort();
  };
  return {
    all: resolve([...patches, ...schematics, ...apps, ...included, ...values]),
    patches: resolve(patches),
    schematics: resolve(schematics),
    manifests: resolve([...apps.filter(isManifest), ...included]),
  };
}

/** Returns a test of whether a file does not exist, and would be among a stack's patches or apps. */
export function lackingFileTest(root: string, cluster: Cluster): (file: string) => boolean {
  const layers = [...new Set(cluster.nodes.flatMap(patchFoldersOf))];
  const folders = [
    ...patchDirectoriesOf(cluster).flatMap((folder) => layers.map((layer) => join(folder, layer))),
    ...[cluster.apps].flat(),
  ];
  return (file) => folders.some((folder) => isInside(folder, file)) && !exists(join(root, file));
}

/** Returns a test of whether only paused nodes get a file. A patch may have been deleted. */
export function pausedFileTest(root: string, cluster: Cluster): (file: string) => boolean {
  const nodes = cluster.nodes.filter(({ paused }) => !paused);
  if (nodes.length === cluster.nodes.length) return () => false;
  const { all } = listInputFiles(root, cluster);
  const { all: applied } = listInputFiles(root, { ...cluster, nodes });
  const activeLayers = nodes.flatMap(patchFoldersOf);
  const folders = cluster.nodes
    .flatMap(patchFoldersOf)
    .filter((layer) => !activeLayers.includes(layer))
    .flatMap((layer) => patchDirectoriesOf(cluster).map((directory) => join(directory, layer)));
  return (file) =>
    !applied.includes(file) &&
    (all.includes(file) || folders.some((folder) => isInside(folder, file)));
}

/** Reads a file for `contentOf`. It need not be text, because kustomize can embed any file. */
export const readInput = (root: string, file: string) => readBytes(root, file).toString();

/** Lists the kustomizations among some files, and all that they refer to, wherever that is. */
function listIncluded(root: string, files: readonly string[]): string[] {
  const isKustomization = (file: string) =>
    findKustomization(join(root, dirname(file))) === join(root, file);
  const found = new Set(files.filter((file) => /^kustomization/i.test(basename(file))));
  // A Set also iterates over the files that are added meanwhile.
  for (const file of found) {
    const entries = isKustomization(file) ? stringsIn(contentOf(file, readText(root, file))) : [];
    // Many keys take a path, so any text that names a file counts. A generator's may be `key=path`.
    const paths = entries.map((entry) => join(root, dirname(file), entry.replace(/^[^=]*=/, "")));
    for (const path of paths.filter((each) => existsSync(each)))
      found.add(relative(root, (statSync(path).isDirectory() && findKustomization(path)) || path));
  }
  return [...found];
}

/** Longer files, such as a bundle of CRDs, would take too long to parse in every run. */
const maxParsedLength = 65_536;

/** Returns a file's documents, so that comments and line endings do not count, or else its text. */
export function contentOf(file: string, saved: string): unknown[] {
  const text = saved.replace(/^\uFEFF/, "").replace(/\r\n?/g, "\n");
  const isParsed = /\.(ya?ml|json)$/.test(file) && text.length <= maxParsedLength;
  const documents = isParsed && attempt(() => parseDocuments(file, text));
  if (!documents || documents instanceof UserError) return [text];
  return documents.flatMap(({ content }) => (content === null ? [] : [content]));
}
