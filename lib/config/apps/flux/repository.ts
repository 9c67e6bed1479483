/** Finds Flux's objects in the user's git repository, without building the whole tree. */
import { existsSync, globSync } from "node:fs";
import { basename, dirname, join, relative, resolve, sep } from "node:path";
import { UserError } from "../../../util/errors.ts";
import { UnreadableError } from "../../../util/files.ts";
import { findGitRoot, listFiles } from "../../../util/git.ts";
import { readText } from "../../../util/reader.ts";
import {
  kindOf,
  mappingAt,
  objectNameOf,
  readDocuments,
  type SourceDocument,
  stringAt,
} from "../documents.ts";
import { includedPaths, isKustomizationFile } from "../kustomize.ts";
import { findKustomization } from "../run-kustomize.ts";
import { type Kustomization, rootKustomizationsIn } from "./instance.ts";

/** The kustomization files and Flux Kustomizations that lead to a file, innermost first. */
export type Chain = readonly Kustomization[];

/** Substitutes the variables in a Flux Kustomization's path. Unknown ones stay as written. */
type PathResolver = (repository: Repository, kustomization: SourceDocument, path: string) => string;

const syncPathOf = ({ content }: SourceDocument) => stringAt(content, "spec.path") ?? "";

/**
 * Whether a Flux Kustomization's path has a variable. In a {@link Chain}, known variables are
 * already substituted, so any that remains has an unknown value.
 */
export const hasVariablePath = (document: SourceDocument) => syncPathOf(document).includes("${");

/** Whether a document is Flux's Kustomization, as opposed to kustomize's. */
export const isFluxKustomization = ({ content }: SourceDocument) =>
  stringAt(content, "apiVersion")?.startsWith("kustomize.toolkit.fluxcd.io/") === true;

/** Returns the part of a chain that builds the file: up to the first Flux Kustomization. */
export const upToFluxKustomization = (chain: Chain): Chain =>
  chain.slice(0, chain.findIndex(isFluxKustomization) + 1 || undefined);

/** Returns the candidates that share the most leading folders with a path. */
export function nearestTo<T extends { path: string }>(path: string, candidates: readonly T[]): T[] {
  const distance = (other: T) => relative(path, other.path).split(`..${sep}`).length;
  const shortest = Math.min(...candidates.map(distance));
  return candidates.filter((candidate) => distance(candidate) === shortest);
}

/** Returns a copy of a Flux Kustomization with another `spec.path`. */
export function withSyncPath(document: Kustomization, path: string): Kustomization {
  const spec = { ...mappingAt(document.content, "spec"), path };
  return { ...document, content: Object.assign({}, document.content, { spec }) };
}

/** Returns the path by which a file is included: a kustomization file goes by its folder. */
const includedAs = (path: string) => (isKustomizationFile(path) ? dirname(path) : path);

/** Returns a folder and all folders above it. */
function foldersFrom(folder: string): string[] {
  return dirname(folder) === folder ? [folder] : [folder, ...foldersFrom(dirname(folder))];
}

/** The YAML files around a project. Paths are absolute. Files are read and parsed on demand. */
export class Repository {
  /** The folder of `Pulumi.yaml`. */
  readonly projectRoot: string;
  /** The root of the git repository, or the project if there is none. */
  readonly gitRoot: string;
  /** The folder that Flux syncs for this cluster, if the repository has several. */
  clusterFolder: string | undefined;
  #texts: Map<string, string> | undefined;
  #fluxKustomizations: Kustomization[] | undefined;
  readonly #documents = new Map<string, SourceDocument[]>();
  readonly #parents = new Map<string, Kustomization[]>();
  readonly #resolvePath: PathResolver;
  readonly #resolved = new Map<Kustomization, Kustomization[]>();

  constructor(projectRoot: string, resolvePath: PathResolver) {
    this.#resolvePath = resolvePath;
    this.projectRoot = resolve(projectRoot);
    this.gitRoot = findGitRoot(this.projectRoot);
  }

  /** The text of every YAML file and template that is neither ignored nor hidden, by path. */
  get texts(): ReadonlyMap<string, string> {
    this.#texts ??= new Map(this.#listPaths().flatMap((path) => this.#tryToRead(path)));
    return this.#texts;
  }

  /** Most files have nothing to do with the stack, so one that cannot be read is skipped. */
  #tryToRead(path: string): [path: string, text: string][] {
    try {
      return [[path, readText(this.projectRoot, path)]];
    } catch (error) {
      if (!(error instanceof UnreadableError)) throw error;
      return [];
    }
  }

  #listPaths(): string[] {
    const files = existsSync(join(this.gitRoot, ".git"))
      ? listFiles(this.gitRoot, "--cached", "--others", "--exclude-standard", "*.yaml*", "*.yml*")
      : globSync("**/*.{yaml,yml}*", { cwd: this.gitRoot, exclude: ["**/node_modules"] });
    return files
      .filter((file) => !/(^|\/)(\.|node_modules\/)/.test(file))
      .map((file) => join(this.gitRoot, file))
      .sort();
  }

  /** Returns a file's documents, or none if it is not valid YAML, such as a Helm template. */
  documentsIn(path: string): SourceDocument[] {
    try {
      if (!this.#documents.has(path))
        this.#documents.set(path, readDocuments(this.projectRoot, path));
    } catch (error) {
      if (!(error instanceof UserError)) throw error;
      this.#documents.set(path, []);
    }
    return this.#documents.get(path) ?? [];
  }

  /** Returns the documents of the YAML files that contain all the words. */
  search(...words: string[]): SourceDocument[] {
    return [...this.texts]
      .filter(([path, text]) => words.every((word) => text.includes(word)) && /\.ya?ml$/.test(path))
      .flatMap(([path]) => this.documentsIn(path));
  }

  /**
   * Returns the objects of a kind and name, in any namespace. It prefers those in the same file as
   * `from`, unless they are all outside `namespace`.
   */
  find(
    kind: string,
    name: string,
    from: SourceDocument,
    namespace?: string,
  ): readonly SourceDocument[] {
    const matches = (each: SourceDocument) => kindOf(each) === kind && objectNameOf(each) === name;
    const inSameFile = this.documentsIn(from.path).filter(matches);
    return inSameFile.some((each) => !namespace || this.mayBeIn(namespace, each))
      ? inSameFile
      : this.inCluster(this.search(kind, name).filter(matches));
  }

  /** Returns each chain that includes a file, or one empty chain if nothing includes it. */
  chainsTo(path: string): Chain[] {
    const chains = this.#findChains(path, []);
    const applied = chains.filter((chain) => chain.some((each) => this.#isInCluster(each)));
    return applied.length > 0 ? applied : chains;
  }

  /** Returns the documents that this cluster applies, or all of them if it applies none. */
  inCluster<T extends SourceDocument>(documents: readonly T[]): readonly T[] {
    if (!this.clusterFolder) return documents;
    const applied = documents.filter((document) => this.isApplied(document));
    return applied.length > 0 ? applied : documents;
  }

  /** Whether this cluster applies a document. Always true if no cluster is selected. */
  isApplied(document: Kustomization): boolean {
    if (!this.clusterFolder) return true;
    return [document, ...this.chainsTo(document.path).flat()].some((each) =>
      this.#isInCluster(each),
    );
  }

  /**
   * Drops the documents whose folder has a kustomization file, but which nothing includes. If that
   * would leave none, it returns all of them.
   */
  preferIncluded<T extends SourceDocument>(documents: readonly T[]): readonly T[] {
    const listed = documents.filter(
      ({ path }) =>
        isKustomizationFile(path) ||
        !findKustomization(dirname(path)) ||
        this.#parentsOf(path).length > 0,
    );
    return listed.length > 0 ? listed : documents;
  }

  #isInCluster(document: Kustomization): boolean {
    const path = document.generator ? this.folderOf(document) + sep : document.path;
    return this.clusterFolder !== undefined && path.startsWith(this.clusterFolder + sep);
  }

  #findChains(path: string, visited: readonly string[]): Chain[] {
    const seen = [...visited, path];
    const chains = this.#parentsOf(path).flatMap((parent) => {
      if (parent.generator) return [[parent, parent.generator]];
      if (seen.includes(parent.path)) return [];
      return this.#findChains(parent.path, seen).map((rest) => [parent, ...rest]);
    });
    return chains.length > 0 ? chains : [[]];
  }

  /** Returns the namespaces in which Flux creates an object. Empty if no file names one. */
  namespacesOf(document: SourceDocument): string[] {
    const namespaces = this.chainsTo(document.path).flatMap((chain) => {
      const overrides = upToFluxKustomization(chain).flatMap(
        ({ content }) =>
          stringAt(content, "spec.targetNamespace") ?? stringAt(content, "namespace") ?? [],
      );
      return (
        overrides.at(-1) ??
        stringAt(document.content, "metadata.namespace") ??
        stringAt(document.content, "namespace") ??
        []
      );
    });
    return [...new Set(namespaces)];
  }

  /** Whether Flux creates an object in a namespace, or no file names its namespace. */
  mayBeIn(namespace: string, document: SourceDocument): boolean {
    const namespaces = this.namespacesOf(document);
    return namespaces.length === 0 || namespaces.includes(namespace);
  }

  #parentsOf(path: string): Kustomization[] {
    const target = includedAs(path);
    const parents = this.#parents.get(target) ?? [
      ...this.search(basename(target)).filter(
        (each) => isKustomizationFile(each.path) && includedPaths(each).includes(target),
      ),
      ...this.fluxKustomizationsFor(target),
    ];
    this.#parents.set(target, parents);
    return parents;
  }

  /** All Flux Kustomizations as they are written, and those that FluxInstances generate. */
  get fluxKustomizations(): readonly Kustomization[] {
    this.#fluxKustomizations ??= [
      ...this.search("kustomize.toolkit.fluxcd.io/v").filter(isFluxKustomization),
      ...rootKustomizationsIn([
        ...new Set([
          ...this.search("FluxInstance"),
          ...this.search("instance:", "sync:"),
          ...this.search("instance:", "kustomize:"),
        ]),
      ]),
    ];
    return this.#fluxKustomizations;
  }

  /** Returns the Flux Kustomizations that apply a path without a kustomization file listing it. */
  fluxKustomizationsFor(target: string): Kustomization[] {
    const folders = this.#foldersIncluding(target);
    return this.fluxKustomizations
      .filter((document) => this.#maySync(document, folders))
      .flatMap((document) => this.#withResolvedPath(document))
      .filter((document) => this.#maySync(document, folders));
  }

  /** Whether a Flux Kustomization may apply a file, directly or through other kustomizations. */
  mayLeadTo(kustomization: SourceDocument, path: string): boolean {
    const parents = this.#findChains(path, []).flat();
    return [path, ...parents.map((parent) => parent.path)].some((each) =>
      this.#maySync(kustomization, this.#foldersIncluding(includedAs(each))),
    );
  }

  /** Returns the sync paths that include a target without a kustomization file listing it. */
  #foldersIncluding(target: string): string[] {
    // Flux descends into subfolders until it meets a kustomization file.
    const above = foldersFrom(dirname(target));
    const end = above.findIndex(
      (each) => !each.startsWith(this.gitRoot) || findKustomization(each),
    );
    return [target, ...above.slice(0, end)];
  }

  /** Returns the folder that a Flux Kustomization builds. */
  folderOf(document: SourceDocument): string {
    return resolve(join(this.gitRoot, syncPathOf(document)));
  }

  /** Whether a Flux Kustomization may build one of the folders. Path variables match anything. */
  #maySync(document: SourceDocument, folders: readonly string[]): boolean {
    const folder = this.folderOf(document);
    if (hasVariablePath(document)) {
      const [prefix = "", suffix = ""] = folder.split(/\$+\{.*\}/);
      return folders.some((each) => (each + sep).startsWith(prefix) && each.endsWith(suffix));
    }
    // The path "./" fits any repository, so it counts only if its source is flux-system.
    const isThisRepository =
      folder !== this.gitRoot ||
      stringAt(document.content, "spec.sourceRef.name") === "flux-system";
    return isThisRepository && folders.includes(folder);
  }

  #withResolvedPath(document: Kustomization): Kustomization[] {
    if (!hasVariablePath(document)) return [document];
    const known = this.#resolved.get(document);
    if (known) return known;

    // Hide this Kustomization while its path is resolved, so that the lookup cannot recurse into
    // it.
    this.#resolved.set(document, []);
    try {
      const path = this.#resolvePath(this, document, syncPathOf(document));
      const resolved = [withSyncPath(document, path)];
      this.#resolved.set(document, resolved);
      return resolved;
    } catch (error) {
      this.#resolved.delete(document);
      throw error;
    } finally {
      this.#parents.clear();
    }
  }
}
