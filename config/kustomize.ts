/** Reads what `kubectl apply` takes: a file, a folder or a kustomization. */
import { spawnSync } from "node:child_process";
import { existsSync, readdirSync, realpathSync, statSync } from "node:fs";
import { basename, dirname, isAbsolute, join, resolve } from "node:path";
import { UserError } from "../clients/errors.ts";
import {
  fieldError,
  kindOf,
  listAt,
  mappingAt,
  readDocuments,
  type SourceDocument,
  stringAt,
} from "./documents.ts";
import { ErrorCollector } from "./errors.ts";
import { findGitRoot, isInside } from "./git.ts";
import { isMapping, parseDocuments } from "./yaml.ts";

/** The result of reading manifests. */
export interface Build {
  readonly objects: readonly SourceDocument[];
  /** The documents as they were written. SOPS can only decrypt the original files. */
  readonly sources: readonly SourceDocument[];
}

const kustomizationFiles = ["kustomization.yaml", "kustomization.yml", "Kustomization"];
const includeKeys = ["resources", "bases", "components"];
/** The keys that are evaluated here, without running kustomize. */
const simpleKeys = ["apiVersion", "kind", "metadata", "namespace", ...includeKeys];

/** The keys, at any depth, whose strings are paths. kustomize ignores the case of keys. */
const pathKey = /^(resources|bases|components|crds|configurations|patches\w*|path|files|envs?)$/iu;
/** These configure plugins, whose own paths cannot be checked without running kustomize. */
const pluginKey = /^(generators|transformers|validators)$/iu;

/** Kinds in which kustomize's `namespace` changes more than the metadata. */
const refersToNamespaces = /RoleBinding|WebhookConfiguration|APIService|CustomResourceDefinition/;

/** Whether a path has one of the file names that kustomize looks for. */
export const isKustomizationFile = (path: string) => kustomizationFiles.includes(basename(path));

/** Returns the path of a folder's kustomization file, if it has one. */
export const findKustomization = (folder: string) =>
  kustomizationFiles.map((name) => join(folder, name)).find((path) => existsSync(path));

/** Returns the absolute paths that a kustomization includes. Remote ones do not exist on disk. */
export const includedPaths = ({ path, content }: SourceDocument, keys = includeKeys) =>
  keys.flatMap((key) => listAt(content, key)).map((entry) => resolve(dirname(path), String(entry)));

/** Reads the manifests at an absolute path. Folders are read recursively. */
export function buildManifests(root: string, path: string, parents: string[] = []): Build {
  const kustomization = isKustomizationFile(path) ? path : findKustomization(path);
  if (kustomization) return buildKustomization(root, kustomization, parents);
  if (!statSync(path).isDirectory()) {
    const documents = readDocuments(root, path);
    return { objects: documents, sources: documents };
  }
  const entries = readdirSync(path, { withFileTypes: true })
    .filter((entry) => entry.isDirectory() || /\.(ya?ml|json)$/.test(entry.name))
    .filter(({ name }) => !name.startsWith("."))
    .map(({ name }) => join(path, name));
  return buildAll(root, entries.sort(), parents);
}

function buildAll(root: string, paths: readonly string[], parents: string[]): Build {
  const errors = new ErrorCollector();
  const builds = paths.flatMap(
    (path) => errors.collect(() => buildManifests(root, path, parents)) ?? [],
  );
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
function buildKustomization(root: string, path: string, parents: string[]): Build {
  const [kustomization] = readDocuments(root, path);
  if (!kustomization) return { objects: [], sources: [] };
  if (parents.includes(path))
    throw fieldError(kustomization, "resources", "includes itself; remove the cycle");
  assertPathsInRepository(root, kustomization);

  const local = includedPaths(kustomization).filter((each) => existsSync(each));
  const included = buildAll(root, local, [...parents, path]);
  const sources = [kustomization, ...included.sources];
  // Components cannot be built alone, so only the outermost kustomization runs kustomize.
  if (parents.length === 0 && sources.some(needsKustomize))
    return { objects: runKustomize(kustomization, sources), sources };

  const namespace = stringAt(kustomization.content, "namespace");
  const objects = included.objects.map((each) => (namespace ? inNamespace(each, namespace) : each));
  return { objects, sources };
}

/**
 * Like Flux, confines a kustomization to the repository. Otherwise a pull request could generate a
 * ConfigMap from /proc/self/environ, and read the job's credentials in the preview.
 *
 * @throws {ConfigError} If it names a file elsewhere.
 */
export function assertPathsInRepository(root: string, kustomization: SourceDocument): void {
  const gitRoot = realpathSync(findGitRoot(resolve(root)));
  const folder = realpathSync(dirname(kustomization.path));
  for (const { key, path } of pathsIn(kustomization.content, "")) {
    if (!isAbsolute(path) && isInside(gitRoot, resolve(folder, path))) continue;
    throw fieldError(
      kustomization,
      key,
      `${path} must be a relative path within the git repository`,
    );
  }
}

function pathsIn(value: unknown, key: string): { key: string; path: string }[] {
  if (Array.isArray(value)) return value.flatMap((item) => pathsIn(item, key));
  if (/^(pairs|labels|annotations|common\w+)$/.test(key)) return [];
  if (isMapping(value)) return Object.entries(value).flatMap(([name, item]) => pathsIn(item, name));
  if (typeof value !== "string" || !pathKey.test(key)) return [];
  // A generator's file may be written as <key>=<path>.
  return [{ key, path: /^files$/iu.test(key) ? value.replace(/^[^=]*=/, "") : value }];
}

/** Whether kustomize may find paths in a file that {@link assertPathsInRepository} did not see. */
function hasUncheckedPaths({ path, text, content }: SourceDocument): boolean {
  if (!isKustomizationFile(path)) return false;
  const isUnchecked = (key: string) =>
    pluginKey.test(key) || (pathKey.test(key) && !/^([a-z]+$|patches)/.test(key));
  const hasYamlTag = /(^|[\s,:[{])![^\s=]/.test(text);
  const isLinked = realpathSync(dirname(path)) !== dirname(path);
  return hasYamlTag || isLinked || Object.keys(content as object).some(isUnchecked);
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
    (kindOf(document) === "Component" && keys.includes("namespace")) ||
    includedPaths(document).some((path) => !existsSync(path))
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

function runKustomize(
  kustomization: SourceDocument,
  sources: readonly SourceDocument[],
): SourceDocument[] {
  const { path, file } = kustomization;
  // Like Flux, allow files outside the kustomization's folder, if all of them have been checked.
  const restriction = sources.some(hasUncheckedPaths) ? "RootOnly" : "None";
  const args = ["kustomize", `--load-restrictor=LoadRestrictions${restriction}`, dirname(path)];
  const { status, stdout, stderr, error } = spawnSync("kubectl", args, {
    encoding: "utf8",
    maxBuffer: 2 ** 28,
    timeout: 120_000,
  });
  if (error) throw new UserError(`${file} needs kubectl, which cannot be run: ${error.message}`);
  if (status !== 0) throw new UserError(`${file}: kubectl kustomize failed: ${stderr.trim()}`);

  const documents = parseDocuments(file, stdout, { kubernetes: true, secret: true });
  return documents.map(({ content }) => ({ ...kustomization, content }));
}
