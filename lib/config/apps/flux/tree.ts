/**
 * The objects that Flux applies in one cluster. A search starts at the root Kustomization and goes
 * down level by level. It runs kustomize only for the Kustomizations that include a wanted file or
 * further Kustomizations, so the others cost nothing and may be broken.
 */
import { relative, sep } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { ErrorCollector } from "../../../util/config-error.ts";
import { attempt, UserError } from "../../../util/errors.ts";
import type { BuiltObject } from "../built-objects.ts";
import { fieldAt, kindOf, objectNameOf, type SourceDocument, stringAt } from "../documents.ts";
import { buildManifests } from "../kustomize.ts";
import { runKustomize } from "../run-kustomize.ts";
import { type Artifact, listArtifacts } from "./artifacts.ts";
import { type FluxRoot, findRoots, generateRoot, rootAt } from "./clusters.ts";
import type { Generated } from "./generate.ts";
import type { Repository } from "./repository.ts";
import {
  type Applied,
  namespaceOf,
  type ObjectReference,
  qualifiedNameOf,
  Sync,
  type SyncContext,
} from "./sync.ts";
import { hasVariables, type Overrides, Substitution, type Variable } from "./variables.ts";

/** The context for reading Flux's files for one `release.yaml` or `flux.yaml`. */
export interface FluxContext extends Required<Overrides> {
  readonly tree: FluxTree;
}

/** What `flux.yaml` says about the whole tree. */
interface TreeSettings {
  /** The absolute path of the folder that Flux syncs. It is optional if there is only one. */
  readonly cluster?: string;
  /** Why the folder that `flux.yaml` names cannot be used. Every search then fails. */
  readonly clusterError?: UserError;
  readonly substitute?: Readonly<Record<string, string>>;
}

/** The result of a search. */
interface Search<T> {
  readonly found: T[];
  /** If nothing was found, the errors of the Kustomizations that could not be followed. */
  readonly failures: string[];
}

/** One mistake can break every Kustomization, so no more failures than these are printed. */
const maxListedFailures = 3;

/** Joins the first few failures, and counts the others. */
export function listFailures(failures: readonly string[]): string {
  const { length } = failures.slice(maxListedFailures);
  const count = length > 0 ? [`and ${length} more`] : [];
  return [...failures.slice(0, maxListedFailures), ...count].join("\n");
}

/** A search has found nothing, but could not look into some Kustomizations. */
export class SearchError extends UserError {
  /** The likeliest cause comes first. */
  readonly failures: readonly string[];

  constructor(what: string, failures: readonly string[]) {
    super(
      `The ${what} may be applied by a Kustomization that cannot be evaluated:\n${listFailures(failures)}`,
    );
    this.failures = failures;
  }
}

/** A Kustomization whose name prefix grows with each level would otherwise never end. */
const maxSyncs = 5000;

/** The Flux Kustomizations of one cluster. */
export class FluxTree {
  readonly repository: Repository;
  readonly settings: TreeSettings;
  readonly substitution: Substitution;
  readonly warnings = new Set<string>();
  #root: { start?: FluxRoot; sync?: Sync } | undefined;
  readonly #builds = new Map<string, BuiltObject[] | UserError>();

  constructor(repository: Repository, settings: TreeSettings = {}) {
    this.repository = repository;
    this.settings = settings;
    this.substitution = new Substitution(repository);
  }

  /**
   * Where Flux starts, and the root Kustomization. Neither is set if the repository has no Flux
   * Kustomization.
   *
   * @throws {UserError} If the repository has several clusters, and none is selected.
   */
  get root(): { readonly start?: FluxRoot; readonly sync?: Sync } {
    if (this.#root) return this.#root;
    const { repository, settings } = this;
    if (settings.clusterError) throw settings.clusterError;
    const roots = settings.cluster ? [rootAt(repository, settings.cluster)] : findRoots(repository);
    const [start, other] = roots;
    if (other) {
      const folders = roots.map(({ folder }) => relative(repository.projectRoot, folder));
      throw new UserError(
        `Flux could start in ${folders.join(" or ")}. Set cluster in flux.yaml to this cluster's.`,
      );
    }
    this.#root = { start };
    try {
      if (start) this.#createRoot(this.#root, start);
      return this.#root;
    } catch (error) {
      this.#root = undefined;
      throw error;
    }
  }

  #createRoot(root: { sync?: Sync }, start: FluxRoot): void {
    const { repository } = this;
    const file = relative(repository.projectRoot, start.folder);
    // The variables of a FluxInstance belong to a Kustomization that comes after it.
    const instance = start.instance
      ? this.substituteAlone(start.instance, { status: "unseen" })
      : { path: start.folder, file, text: "", line: 1, content: {} };
    const document = start.kustomization ?? generateRoot(repository, start, instance);
    const context: SyncContext = {
      repository,
      substitution: this.substitution,
      source: { root: start.sourceRoot, name: stringAt(document.content, "spec.sourceRef.name") },
      resolve: (object) => this.resolve(object),
      find: (reference, from) => this.find(reference, from),
      findArtifact: (artifact, from) => this.#findArtifact(artifact, from),
      build: (generated) => this.#build(generated),
      warn: (message) => this.warnings.add(message),
    };
    root.sync = new Sync(context, { document });
    if (!start.kustomization) return;
    // A root that applies itself also gets its own patches.
    const built = root.sync
      .objects("Kustomization", ({ path }) => path === document.path)
      .find((each) => objectNameOf(each.document) === objectNameOf(document));
    if (built) root.sync = new Sync(context, { document: this.resolve(built) });
  }

  get #overrides(): Overrides {
    return { file: "flux.yaml", substitute: {} };
  }

  /** Substitutes an object's variables. Unknown ones become markers. */
  resolve({ document, sync }: Applied, overrides = this.#overrides): SourceDocument {
    if (!sync) return this.substituteAlone(document, { status: "unset" }, overrides);
    return sync.substitute(document, this.#withSettings(overrides));
  }

  /** Substitutes in a document that no Kustomization applies. `variable` stands for all of them. */
  substituteAlone(document: SourceDocument, variable: Variable, overrides = this.#overrides) {
    const scope = { isOutsideFlux: true, lookUp: () => variable };
    return this.substitution.apply(document, scope, this.#withSettings(overrides));
  }

  #withSettings(overrides: Overrides): Overrides {
    return { ...overrides, substitute: { ...this.settings.substitute, ...overrides.substitute } };
  }

  #build({ kustomization, layout }: Generated): BuiltObject[] {
    const key = JSON.stringify([kustomization.path, kustomization.content, layout?.id]);
    const { projectRoot } = this.repository;
    const result =
      this.#builds.get(key) ??
      attempt(() =>
        runKustomize(projectRoot, kustomization, { skipRemoteResources: true, layout }),
      );
    this.#builds.set(key, result);
    if (result instanceof UserError) throw result;
    return result;
  }

  /**
   * Returns what `select` finds in the highest level of Kustomizations in which it finds anything.
   *
   * @param near - The path of a wanted file. The failures closest to it come first.
   * @throws {UserError} What `select` throws, such as the error of a build that it needs.
   */
  search<T>(select: (sync: Sync) => T[], near = this.repository.gitRoot): Search<T> {
    const distances = new Map<string, number>();
    const follow = <R>(sync: Sync, action: () => R[]): R[] => {
      const result = attempt(action);
      if (!(result instanceof UserError)) return result;
      distances.set(result.message, relative(near, sync.path).split(sep).length);
      return [];
    };
    let level = this.root.sync ? [this.root.sync] : [];
    for (let count = 0; level.length > 0; count += level.length) {
      if (count > maxSyncs) throw new UserError(`Flux's tree has over ${maxSyncs} Kustomizations.`);
      const usable = level.flatMap((sync) =>
        follow(sync, () => (sync.files.size > 0 ? [sync] : [])),
      );
      // Many Kustomizations can include one file, as a component. One that works is enough.
      const errors = new ErrorCollector();
      const found = usable.flatMap((sync) => errors.collect(() => select(sync)) ?? []);
      if (found.length > 0) return { found, failures: [] };
      errors.throwIfAny();
      level = usable.flatMap((sync) => follow(sync, () => sync.children));
    }
    const failures = [...distances].sort(([, a], [, b]) => a - b).map(([message]) => message);
    return { found: [], failures };
  }

  /**
   * Returns the objects of a kind that are built from some files, and that match. If the repository
   * has no Flux Kustomization, each file is read with the kustomization files that include it.
   */
  builtFrom(
    paths: readonly string[],
    kind: string,
    matches: (object: Applied) => boolean,
  ): Search<Applied> {
    const [first] = paths;
    if (!first) return { found: [], failures: [] };
    if (!this.root.sync) {
      const found = paths.flatMap((path) => this.#readAlone(path, kind)).filter(matches);
      return { found, failures: [] };
    }
    // After a patch that replaces all annotations, an object's origin is the patch's kustomization.
    const mayComeFrom = ({ path, yaml }: BuiltObject) =>
      paths.includes(path) || yaml.includes("configuredIn:");
    return this.search(
      (sync) =>
        paths.some((path) => sync.files.has(path))
          ? sync.objects(kind, mayComeFrom).filter(matches)
          : [],
      first,
    );
  }

  #readAlone(path: string, kind: string): Applied[] {
    const { repository } = this;
    return buildManifests(repository.projectRoot, repository.outermostIncluding(path))
      .objects.filter((document) => kindOf(document) === kind)
      .map((document) => ({ document }));
  }

  /**
   * Finds an object that Flux applies.
   *
   * @param from - The object or Kustomization that refers to it. Its build is searched first,
   *   which also finds a name that has a generator's hash or a variable.
   * @throws {UserError} If different objects match, or a Kustomization that may apply it is broken.
   */
  find({ kind, name, namespace }: ObjectReference, from?: Applied | Sync): Applied | undefined {
    const matches = (object: Applied) => {
      const { metadata } = object.document.content as { metadata: unknown };
      const identity = hasVariables(metadata)
        ? this.resolve({ ...object, document: { ...object.document, content: { metadata } } })
        : object.document;
      return objectNameOf(identity) === name && mayBeIn(namespace, identity);
    };
    const nearby = this.#objectsNear(kind, name, from).find(matches);
    if (nearby) return nearby;
    const paths = this.repository.declarationsOf(kind, name).map(({ path }) => path);
    return chooseOne(`${kind} ${name}`, this.builtFrom(paths, kind, matches));
  }

  #objectsNear(kind: string, name: string, from: Applied | Sync | undefined): Applied[] {
    if (!from) return [];
    const sync = from instanceof Sync ? from.parent : from.sync;
    if (!sync) return from instanceof Sync ? [] : this.#readAlone(from.document.path, kind);
    return sync.objects(kind, ({ yaml }) => yaml.includes(name) || /^ {2}name: .*\$/m.test(yaml));
  }

  #findArtifact({ name, namespace }: ObjectReference, from: Sync): Artifact | undefined {
    const kind = "ArtifactGenerator";
    const artifactOf = (object: Applied) => {
      const generator = this.resolve(object);
      return listArtifacts(generator, (source) => from.findSourceRoot(source)).find(
        (each) => each.name === name && (!namespace || (each.namespace ?? namespace) === namespace),
      );
    };
    const matches = (object: Applied) => artifactOf(object) !== undefined;
    const paths = this.repository
      .search(/kind["']?: *["']?ArtifactGenerator/)
      .map(({ path }) => path);
    const found =
      this.#objectsNear(kind, name, from).find(matches) ??
      chooseOne(`artifact ${name}`, { ...this.builtFrom(paths, kind, matches), failures: [] });
    return found && artifactOf(found);
  }
}

const mayBeIn = (namespace: string | undefined, document: SourceDocument) =>
  !namespace || (namespaceOf(document) ?? namespace) === namespace;

/**
 * Returns the object that a search has found.
 *
 * @throws {UserError} If it found different ones, or none while a Kustomization is broken.
 */
export function chooseOne(what: string, { found, failures }: Search<Applied>): Applied | undefined {
  if (failures.length > 0) throw new SearchError(what, failures);
  const [first, ...others] = found;
  const bodyOf = ({ document: { content }, sync }: Applied) => [
    fieldAt(content, "spec") ?? fieldAt(content, "data"),
    hasVariables(content) && fieldAt(sync?.kustomization.content, "spec.postBuild"),
  ];
  const other = first && others.find((each) => !isDeepStrictEqual(bodyOf(each), bodyOf(first)));
  if (!other) return first;
  const [a, b] = [first, other].map(({ document, sync }) =>
    sync
      ? `${document.file} in the Kustomization ${qualifiedNameOf(sync.kustomization)}`
      : document.file,
  );
  throw new UserError(`The ${what} matches both ${a} and ${b}, which differ. Remove one.`);
}

/**
 * Substitutes the variables in a manifest as the Kustomization that applies its file does.
 *
 * @throws {UserError} If a variable is unknown.
 */
export function substituteAll(context: FluxContext, document: SourceDocument): SourceDocument {
  if (!hasVariables(document.content)) return document;
  const { tree } = context;
  const { found, failures } = tree.search(
    (sync) => (sync.files.has(document.path) ? [sync] : []),
    document.path,
  );
  // A default is safe only if it is certain that no Kustomization sets the variable.
  const reason = `may be set by a Kustomization that cannot be evaluated: ${failures[0]}`;
  const variable: Variable = failures[0] ? { status: "unknown", reason } : { status: "unset" };
  const resolved = found[0]
    ? tree.resolve({ document, sync: found[0] }, context)
    : tree.substituteAlone(document, variable, context);
  tree.substitution.assertKnown(context.file, resolved.content);
  return resolved;
}
