/** The YAML files of the user's git repository, as they are written. */
import { existsSync, globSync } from "node:fs";
import { basename, dirname, join, relative, resolve, sep } from "node:path";
import ignore from "ignore";
import { attempt, UserError } from "../../../util/errors.ts";
import { EncodingError, UnreadableError } from "../../../util/files.ts";
import { findGitRoot, listFiles } from "../../../util/git.ts";
import { memoize } from "../../../util/memoize.ts";
import { readOptionalText, readText, resolveInRepository } from "../../../util/reader.ts";
import {
  kindOf,
  listAt,
  objectNameOf,
  readDocuments,
  type SourceDocument,
  stringAt,
} from "../documents.ts";
import { includedPaths, isKustomizationFile } from "../kustomize.ts";
import { findKustomization, type Layout } from "../run-kustomize.ts";

/** Matches a file that declares a Flux Kustomization, but not the CRD of that kind. */
export const hasFluxKustomization = /apiVersion["']?: *["']?kustomize\.toolkit\.fluxcd\.io\//;

/** Whether a document is Flux's Kustomization, as opposed to kustomize's. */
export const isFluxKustomization = ({ content }: SourceDocument) =>
  stringAt(content, "apiVersion")?.startsWith("kustomize.toolkit.fluxcd.io/") === true;

/** Returns the folders from `top` down to `folder`, which must be in it. */
export function foldersBetween(top: string, folder: string): string[] {
  const names = relative(top, folder).split(sep).filter(Boolean);
  return [top, ...names.map((_, index) => join(top, ...names.slice(0, index + 1)))];
}

const isYaml = (path: string) => /\.ya?ml$/.test(path);

/** The YAML files around a project. Paths are absolute. Files are read and parsed on demand. */
export class Repository {
  /** The folder of `Pulumi.yaml`. */
  readonly projectRoot: string;
  /** The root of the git repository, or the project if there is none. */
  readonly gitRoot: string;
  #texts: Map<string, string> | undefined;
  readonly #undecodable = new Map<string, EncodingError>();
  readonly #documents = new Map<string, SourceDocument[] | UserError>();

  constructor(projectRoot: string) {
    this.projectRoot = resolve(projectRoot);
    this.gitRoot = findGitRoot(this.projectRoot);
  }

  /** The text of every YAML file and template that is neither ignored nor hidden, by path. */
  get texts(): ReadonlyMap<string, string> {
    this.#texts ??= new Map(
      this.#listPaths().flatMap((path) => {
        const text = attempt(() => readText(this.projectRoot, path));
        if (text instanceof EncodingError) this.#undecodable.set(path, text);
        // Most files have nothing to do with the stack, so one that cannot be read is skipped.
        return text instanceof UserError ? [] : [[path, text] as const];
      }),
    );
    return this.#texts;
  }

  /** The errors of the YAML files that `texts` has skipped, because they are not UTF-8. */
  get undecodable(): EncodingError[] {
    return this.undecodableAmong(isYaml);
  }

  /** Like `undecodable`, for the files and templates whose paths pass a test. */
  undecodableAmong(isWanted: (path: string) => boolean): EncodingError[] {
    return [...this.#undecodable].filter(([path]) => isWanted(path)).map(([, error]) => error);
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

  /** The errors of the files for which `documentsIn` has returned nothing. */
  get unparsable(): UserError[] {
    return [...this.#documents.values()].filter((each) => each instanceof UserError);
  }

  /** Returns a file's documents, or none if it is not valid YAML, such as a Helm template. */
  documentsIn(path: string): SourceDocument[] {
    const read = this.#documents.get(path) ?? attempt(() => readDocuments(this.projectRoot, path));
    this.#documents.set(path, read);
    return read instanceof UserError ? [] : read;
  }

  /** Returns the documents of the YAML files that contain all the words and patterns. */
  search(...words: (string | RegExp)[]): SourceDocument[] {
    const matches = (text: string) =>
      words.every((word) => (typeof word === "string" ? text.includes(word) : word.test(text)));
    return [...this.texts]
      .filter(([path, text]) => isYaml(path) && matches(text))
      .flatMap(([path]) => this.documentsIn(path));
  }

  /** Returns the manifests of a kind and name, and the kustomizations that generate one. */
  declarationsOf(kind: string, name: string): SourceDocument[] {
    const generators =
      kind === "Secret" ? "secretGenerator" : `${kind.replace(/^C/, "c")}Generator`;
    return [
      ...this.search(name, new RegExp(`kind["']?: *["']?${kind}\\b`)).filter(
        (each) => kindOf(each) === kind && objectNameOf(each) === name,
      ),
      ...this.search(name, generators).filter(({ content }) =>
        listAt(content, generators).some((each) => stringAt(each, "name") === name),
      ),
    ];
  }

  /** Returns the manifests and kustomization files that a kustomization of `entries` includes. */
  filesIncludedBy(entries: readonly string[], layout?: Layout): Set<string> {
    const files = new Set<string>();
    const visit = (entry: string) => {
      const paths = unlessUnreadable(() => [resolveInRepository(this.projectRoot, entry)]);
      for (const path of paths.map((each) => this.#fileAt(each))) {
        if (files.has(path)) continue;
        files.add(path);
        const documents = isKustomizationFile(path) ? this.documentsIn(path) : [];
        documents.flatMap((each) => includedPaths(each, layout)).forEach(visit);
      }
    };
    entries.forEach(visit);
    return files;
  }

  #fileAt(entry: string): string {
    return this.texts.has(entry) ? entry : (findKustomization(entry) ?? entry);
  }

  /** Returns the outermost kustomization file in a folder that includes a file, or else the file. */
  outermostIncluding(path: string, folder = this.gitRoot): string {
    const found = new Set([path]);
    for (const file of found) {
      const entry = isKustomizationFile(file) ? dirname(file) : file;
      const parent = this.search(basename(entry), /resources|bases|components/).find(
        (each) =>
          isKustomizationFile(each.path) &&
          each.path.startsWith(folder + sep) &&
          includedPaths(each).includes(entry),
      );
      if (parent) found.add(parent.path);
    }
    return [...found].at(-1) ?? path;
  }

  /**
   * Returns what Flux builds for a folder: its manifests, and each outermost folder that has a
   * kustomization file, which may be the folder itself.
   */
  scan(folder: string): string[] {
    if (findKustomization(folder)) return [folder];
    const entries = this.#yamlFilesAt(folder).map(
      (path) => foldersBetween(folder, dirname(path)).find(findKustomization) ?? path,
    );
    return [...new Set(entries)].filter(
      (path) => !this.#isIgnored(findKustomization(path) ?? path),
    );
  }

  /** Returns the YAML files at or below a path that Flux's copy of the repository has. */
  manifestsAt(path: string): string[] {
    return this.#yamlFilesAt(path).filter((each) => !this.#isIgnored(each));
  }

  #yamlFilesAt(path: string): string[] {
    return [...this.texts.keys(), ...this.#undecodable.keys()].filter(
      (each) => (each === path || each.startsWith(path + sep)) && isYaml(each),
    );
  }

  /**
   * Whether a `.sourceignore` hides a file from Flux. The syntax is git's, but the last pattern
   * that matches wins, even if an earlier one excludes the file's folder.
   *
   * @see https://github.com/fluxcd/pkg/tree/main/sourceignore
   */
  #isIgnored(path: string): boolean {
    const matching = foldersBetween(this.gitRoot, dirname(path)).flatMap((folder) =>
      this.#patternsIn(folder).filter(({ pattern }) => pattern.ignores(relative(folder, path))),
    );
    return matching.at(-1)?.isNegated === false;
  }

  /** Each line is matched alone, because for git a negation has no effect in an ignored folder. */
  readonly #patternsIn = memoize((folder: string) =>
    (readOptionalText(this.projectRoot, join(folder, ".sourceignore")) ?? "")
      .split("\n")
      .map((line) => ({
        isNegated: line.startsWith("!"),
        pattern: ignore({ ignorecase: false }).add(line.replace(/^!/, "")),
      })),
  );
}

function unlessUnreadable<T>(read: () => T[]): T[] {
  try {
    return read();
  } catch (error) {
    if (!(error instanceof UnreadableError)) throw error;
    return [];
  }
}
