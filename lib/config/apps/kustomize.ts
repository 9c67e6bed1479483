/** Reads what `kubectl apply` takes: a file, a folder or a kustomization. */

import { basename, dirname, join, resolve } from "node:path";
import { ErrorCollector } from "../../util/config-error.ts";
import { UserError } from "../../util/errors.ts";
import { inputLimits } from "../../util/input-limits.ts";
import { isFolder, listFolder } from "../../util/reader.ts";
import { isMapping } from "../../util/values.ts";
import {
  fieldError,
  kindOf,
  listAt,
  mappingAt,
  readDocuments,
  type SourceDocument,
  stringAt,
} from "./documents.ts";
import { parseKustomization } from "./kustomization-schema.ts";
import {
  findKustomization,
  kustomizationFiles,
  type Layout,
  resolveEntry,
  runKustomize,
} from "./run-kustomize.ts";

/** The result of reading manifests. */
export interface Build {
  readonly objects: readonly SourceDocument[];
  /** The documents as they were written. SOPS can only decrypt the original files. */
  readonly sources: readonly SourceDocument[];
}

const includeKeys = ["resources", "bases", "components"];
/** The keys that are evaluated here, without running kustomize. */
const simpleKeys = ["apiVersion", "kind", "metadata", "namespace", ...includeKeys];

const maxPaths = inputLimits.includedPaths;

/** Kinds in which kustomize's `namespace` changes more than the metadata. */
const refersToNamespaces = /RoleBinding|WebhookConfiguration|APIService|CustomResourceDefinition/;

/** Whether a file is read as a manifest of its folder. */
export const isManifestFile = (name: string): boolean => /\.(ya?ml|json)$/.test(name);

/** Whether a path has one of the file names that kustomize looks for. */
export const isKustomizationFile = (path: string) => kustomizationFiles.includes(basename(path));

/** Returns the absolute paths that a kustomization includes. Remote ones do not exist on disk. */
export const includedPaths = (kustomization: SourceDocument, layout?: Layout) =>
  includeKeys
    .flatMap((key) => listAt(kustomization.content, key).map(String))
    .flatMap((entry) =>
      layout
        ? (layout.locate(kustomization, entry) ?? [])
        : resolve(dirname(kustomization.path), entry),
    );

/** The state of one {@link buildManifests}. */
interface Walk {
  readonly root: string;
  /** The kustomization files that lead here, outermost first. */
  readonly parents: readonly string[];
  readonly visited: { paths: number };
}

/** Reads the manifests at an absolute path. Folders are read recursively. */
export const buildManifests = (root: string, path: string): Build =>
  buildPath({ root, parents: [], visited: { paths: 0 } }, path);

function buildPath(walk: Walk, path: string): Build {
  const { root } = walk;
  if (++walk.visited.paths > maxPaths)
    throw new UserError(`The manifests include more than ${maxPaths} files and folders.`);
  const kustomization = isKustomizationFile(path) ? path : findKustomization(path);
  if (kustomization) return buildKustomization(walk, kustomization);
  if (!isFolder(root, path)) {
    const documents = readDocuments(root, path, { refusesInvisible: true });
    return { objects: documents, sources: documents };
  }
  const entries = listFolder(root, path).filter(
    (entry) => entry.isDirectory() || isManifestFile(entry.name),
  );
  return buildAll(entries, ({ name }) => buildPath(walk, join(path, name)));
}

function buildAll<T>(entries: readonly T[], build: (entry: T) => Build): Build {
  const errors = new ErrorCollector();
  const builds = entries.flatMap((entry) => errors.collect(() => build(entry)) ?? []);
  errors.throwIfAny();
  return {
    objects: builds.flatMap(({ objects }) => objects),
    sources: builds.flatMap(({ sources }) => sources),
  };
}

/**
 * Builds a kustomization. One that only lists files and sets a namespace is evaluated without
 * running kustomize, which is faster and keeps line numbers for error messages.
 */
function buildKustomization(walk: Walk, path: string): Build {
  const { root, parents } = walk;
  const [kustomization] = readDocuments(root, path, { refusesInvisible: true });
  if (!kustomization) return { objects: [], sources: [] };
  if (parents.includes(path))
    throw fieldError(kustomization, "resources", "includes itself; remove the cycle");
  parseKustomization(kustomization);

  const inner = { ...walk, parents: [...parents, path] };
  const entries = includeKeys.flatMap((key) =>
    listAt(kustomization.content, key).map((entry) => ({ key, entry: String(entry) })),
  );
  const included = buildAll(entries, ({ key, entry }) =>
    buildPath(inner, resolveEntry(root, kustomization, key, entry)),
  );
  const sources = [kustomization, ...included.sources];
  // Components cannot be built alone, so only the outermost kustomization runs kustomize.
  if (parents.length === 0 && sources.some(needsKustomize))
    return { objects: runKustomize(root, kustomization).map((each) => each.read()), sources };

  const namespace = stringAt(kustomization.content, "namespace");
  const objects = included.objects.map((each) => (namespace ? inNamespace(each, namespace) : each));
  return { objects, sources };
}

function needsKustomize(document: SourceDocument): boolean {
  if (!isKustomizationFile(document.path))
    return (
      refersToNamespaces.test(kindOf(document) ?? "") ||
      document.text.includes("config.kubernetes.io/")
    );
  const keys = Object.keys(document.content as object);
  return (
    keys.some((key) => !simpleKeys.includes(key)) ||
    (kindOf(document) === "Component" && keys.includes("namespace"))
  );
}

/** Moves an object to a namespace as kustomize does, which renames a Namespace. */
export function inNamespace(document: SourceDocument, namespace: string): SourceDocument {
  const { content } = document;
  if (!isMapping(content)) return document;
  const key = content.kind === "Namespace" ? "name" : "namespace";
  const metadata = { ...mappingAt(content, "metadata"), [key]: namespace };
  return { ...document, content: { ...content, metadata } };
}
