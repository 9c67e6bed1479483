/** Reads namespaces from a tree of Flux manifests that has one subfolder per namespace. */
import { basename, join, relative } from "node:path";
import { listFolder } from "../../../util/reader.ts";
import { dnsLabel } from "../../../util/strings.ts";
import { kindOf, objectNameOf, type SourceDocument, stringAt } from "../documents.ts";
import { includedPaths, inNamespace } from "../kustomize.ts";
import { findKustomization } from "../run-kustomize.ts";
import type { Repository } from "./repository.ts";

/** Returns the names of a folder's subfolders, except hidden ones. */
export function listFolders(root: string, folder: string): string[] {
  return listFolder(root, folder)
    .filter((entry) => entry.isDirectory())
    .map(({ name }) => name);
}

/** Returns a Namespace for each subfolder, with the labels and annotations of its manifest. */
export function readNamespaceTree(repository: Repository, tree: string): SourceDocument[] {
  return listFolders(repository.projectRoot, tree)
    .filter((name) => dnsLabel.test(name))
    .map((name) => readNamespace(repository, join(tree, name)));
}

function readNamespace(repository: Repository, folder: string): SourceDocument {
  const path = findKustomization(folder);
  const [kustomization] = path ? repository.documentsIn(path) : [];
  const manifest = findNamespaceManifest(repository, folder) ?? {
    path: folder,
    file: relative(repository.projectRoot, folder),
    text: "",
    line: 1,
    content: { apiVersion: "v1", kind: "Namespace" },
  };
  // The manifest's name is often a placeholder such as "_" or "not-used", which kustomize replaces.
  const names = [stringAt(kustomization?.content, "namespace"), objectNameOf(manifest)];
  const name = names.find((each) => each && each !== "not-used" && dnsLabel.test(each));
  return inNamespace(manifest, name ?? basename(folder));
}

/** Finds a Namespace manifest in a folder, or else in what its kustomization includes. */
function findNamespaceManifest(repository: Repository, folder: string) {
  const entries = listFolder(repository.projectRoot, folder);
  const paths = new Set(entries.map(({ name }) => join(folder, name)));
  for (const path of paths) {
    const isOutsideFolder = !path.startsWith(`${folder}/`);
    const file = (isOutsideFolder && findKustomization(path)) || path;
    if (!/\.ya?ml$/.test(file)) continue;
    const documents = repository.documentsIn(file);
    const manifest = documents.find((each) => kindOf(each) === "Namespace");
    if (manifest) return manifest;
    for (const included of documents.flatMap((each) => includedPaths(each))) paths.add(included);
  }
  return undefined;
}
