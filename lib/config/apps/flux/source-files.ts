/**
 * The files that a Kustomization's source contains. An ArtifactGenerator can put any file of the
 * repository anywhere in its artifact, so a file has a *position* in the source, and a path on disk.
 * Both are absolute.
 *
 * @see https://github.com/fluxcd/source-watcher/blob/main/internal/builder/builder.go
 */
import { globSync } from "node:fs";
import { basename, dirname, join, matchesGlob, relative, resolve } from "node:path";
import { isInside } from "../../../util/git.ts";
import { exists, isFolder } from "../../../util/reader.ts";
import { fieldAt, fieldError, listAt, stringAt } from "../documents.ts";
import { findKustomization, kustomizationFiles } from "../run-kustomize.ts";
import { type Artifact, type FindRoot, rootOfAlias } from "./artifacts.ts";
import { foldersBetween, type Repository } from "./repository.ts";

/** Joins paths to a position, which cannot lead out of the source. */
export const toPosition = (...paths: string[]) => resolve(join("/", ...paths));

/** The files of a source. */
export interface SourceFiles {
  /** Returns the path of the file or folder at a position, if the source has one there. */
  find(position: string): string | undefined;
  /** Returns the path of the kustomization file in the folder at a position. */
  findKustomization(position: string): string | undefined;
  /** Returns the positions of what Flux builds for a folder that has no kustomization file. */
  scan(position: string): string[];
}

/** Returns the files of a source that is a folder of the repository. */
export const filesOfFolder = (repository: Repository, root: string): SourceFiles => ({
  find: (position) => [resolve(join(root, position))].find(exists),
  findKustomization: (position) => findKustomization(join(root, position)),
  scan: (position) =>
    repository.scan(resolve(join(root, position))).map((path) => toPosition(relative(root, path))),
});

/** A file or folder that is copied into an artifact. */
interface Copied {
  readonly path: string;
  readonly position: string;
  readonly isMerged: boolean;
  isExcluded(path: string): boolean;
}

const hasWildcard = (pattern: string) => /[*?[\]]/.test(pattern);

/** The files that an ArtifactGenerator copies into an artifact. A later copy overwrites. */
export class ArtifactFiles implements SourceFiles {
  readonly #repository: Repository;
  readonly #artifact: Artifact;
  readonly #copied: Copied[] = [];

  /** @throws {ConfigError} If the artifact needs files that are not in the repository. */
  constructor(repository: Repository, artifact: Artifact, findRoot: FindRoot) {
    this.#repository = repository;
    this.#artifact = artifact;
    for (const copy of artifact.copy) this.#copy(copy, findRoot);
  }

  /** Differs between any two artifacts. */
  get id(): string {
    return `${this.#artifact.namespace}/${this.#artifact.name}`;
  }

  find(position: string): string | undefined {
    const kustomization = this.findKustomization(position);
    if (kustomization) return dirname(kustomization);
    // A folder also exists if something is copied to a position below it.
    const below = this.#copied.find((each) => isInside(position, dirname(each.position)));
    return this.#pathAt(position) ?? (below && dirname(below.path));
  }

  findKustomization(position: string): string | undefined {
    const path = kustomizationFiles.map((name) => this.#pathAt(join(position, name))).find(Boolean);
    if (!path || findKustomization(dirname(path)) === path) return path;
    throw this.#refuse(`renames ${basename(path)} to a kustomization file`);
  }

  scan(folder: string): string[] {
    const entries = this.#copied
      .flatMap((copied) =>
        this.#repository.manifestsAt(copied.path).map((path) => positionIn(copied, path)),
      )
      .filter((position) => isInside(folder, position) && this.#pathAt(position))
      .map(
        (position) =>
          foldersBetween(folder, dirname(position)).find((each) => this.findKustomization(each)) ??
          position,
      );
    return [...new Set(entries)].sort();
  }

  /**
   * Returns the path to which an entry of a kustomization file leads in the artifact.
   *
   * @throws {ConfigError} If the file has several copies, whose entry leads to different paths.
   */
  findFrom(path: string, entry: string): string | undefined {
    const found = this.#copied
      .filter((copied) => isInside(copied.path, path))
      .map((copied) => positionIn(copied, path))
      .filter((position) => this.#pathAt(position) === path)
      .flatMap((position) => this.find(toPosition(dirname(position), entry)) ?? []);
    if (new Set(found).size <= 1) return found[0];
    const file = relative(this.#repository.projectRoot, path);
    throw this.#refuse(`copies ${file} to several folders, in which ${entry} differs`);
  }

  #pathAt(position: string): string | undefined {
    const candidates = this.#copied
      .filter((copied) => isInside(copied.position, position))
      .map((copied) => ({ copied, path: join(copied.path, relative(copied.position, position)) }))
      .filter(({ copied, path }) => exists(path) && !copied.isExcluded(path));
    const last = candidates.at(-1);
    if (last?.copied.isMerged && candidates.length > 1 && !this.#isFolder(last.path))
      throw this.#refuse(`merges several files into ${position.slice(1)}`);
    return last?.path;
  }

  #copy(copy: unknown, findRoot: FindRoot): void {
    const from = stringAt(copy, "from") ?? "";
    const [, alias, written = ""] = /^@([^/]+)\/(.*)$/.exec(from) ?? [];
    const root = rootOfAlias(this.#artifact.generator, alias, findRoot);
    const strategy = stringAt(copy, "strategy") ?? "Overwrite";
    if (!root) throw this.#refuse(`copies ${from}, which is not in this repository`);
    if (strategy !== "Overwrite" && strategy !== "Merge")
      throw this.#refuse(`has the strategy ${strategy}`);

    const pattern = toPosition(written).slice(1);
    const to = (stringAt(copy, "to") ?? "").replace(/^@artifact/, "");
    const { base, matches } = hasWildcard(pattern)
      ? selectByPattern(root, pattern, to)
      : this.#selectByName(root, pattern, to);
    if (matches.length === 0 && fieldAt(copy, "optional") !== true) {
      const detail = `${this.#artifact.name} copies ${from}, which does not exist`;
      throw fieldError(this.#artifact.generator, "spec.artifacts", detail);
    }
    const isExcluded = exclusionOf(listAt(copy, "exclude").map(String), root, base);
    const isMerged = strategy === "Merge";
    this.#copied.push(...matches.map((match) => ({ ...match, isMerged, isExcluded })));
  }

  /** Like cp, Flux copies a folder into the destination, and a file too if that is a folder. */
  #selectByName(root: string, name: string, to: string): Selection {
    const path = join(root, name);
    if (!exists(path)) return { base: root, matches: [] };
    const isWholeFolder = this.#isFolder(path);
    const isCopiedInto = () => {
      const existing = this.#copied.findLast((each) => each.position === toPosition(to));
      if (existing) return this.#isFolder(existing.path);
      const found = this.find(toPosition(to));
      return found !== undefined && this.#isFolder(found);
    };
    const keepsName = isWholeFolder || to.endsWith("/") || isCopiedInto();
    const position = toPosition(to, keepsName ? basename(name) : "");
    return { base: isWholeFolder ? path : root, matches: [{ path, position }] };
  }

  #isFolder(path: string): boolean {
    return isFolder(this.#repository.projectRoot, path);
  }

  #refuse(reason: string) {
    const { generator, name } = this.#artifact;
    return fieldError(generator, "spec.artifacts", `phoebe cannot follow ${name}: it ${reason}`);
  }
}

const positionIn = (copied: Copied, path: string) =>
  toPosition(copied.position, relative(copied.path, path));

/** What a copy's `from` selects. */
interface Selection {
  /** The folder from which the patterns in `exclude` may start, besides the source's root. */
  readonly base: string;
  readonly matches: readonly Pick<Copied, "path" | "position">[];
}

/** `<folder>/**` selects a folder's content. The matches of other patterns keep their whole path. */
function selectByPattern(root: string, pattern: string, to: string): Selection {
  const segments = pattern.split("/");
  const first = segments.findIndex(hasWildcard);
  const base = join(root, ...segments.slice(0, first));
  if (segments.slice(first).join("/") === "**")
    return { base, matches: exists(base) ? [{ path: base, position: toPosition(to) }] : [] };
  // In Go's patterns, "**" is the same as "*", and braces and parentheses are literal.
  const glob = pattern.replace(/\*+/g, "*").replace(/[{}()]/g, "[$&]");
  const matches = globSync(glob, { cwd: root }).map((match) => ({
    path: join(root, match),
    position: toPosition(to, match),
  }));
  return { base, matches };
}

/** Returns a test of whether the patterns exclude a path, or one of its folders below `base`. */
function exclusionOf(patterns: readonly string[], root: string, base: string) {
  const matches = (path: string, pattern: string) =>
    [relative(root, path), relative(base, path), basename(path)].some((each) =>
      matchesGlob(each, pattern),
    );
  return (path: string) =>
    patterns.some((pattern) =>
      foldersBetween(base, path)
        .slice(1)
        .some((each) => matches(each, pattern)),
    );
}
