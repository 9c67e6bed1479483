/** Proposes an apps folder that refers to the Flux manifests in a new project's repository. */

import { existsSync } from "node:fs";
import { basename, dirname, relative, resolve, sep } from "node:path";
import { cniName } from "../config/apps/cni.ts";
import { fieldAt, kindOf, objectNameOf, type SourceDocument } from "../config/apps/documents.ts";
import { findRoots } from "../config/apps/flux/clusters.ts";
import { readHelmRelease } from "../config/apps/flux/helm-release.ts";
import { readNamespaceTree } from "../config/apps/flux/namespaces.ts";
import { Repository } from "../config/apps/flux/repository.ts";
import { namespaceOf } from "../config/apps/flux/sync.ts";
import {
  type FluxContext,
  FluxTree,
  listFailures,
  substituteAll,
} from "../config/apps/flux/tree.ts";
import { buildManifests, isKustomizationFile } from "../config/apps/kustomize.ts";
import { toObject } from "../config/apps/manifests.ts";
import { chartReleaseSchema } from "../config/apps/schemas.ts";
import { isNamedLikeTemplate } from "../config/apps/secret-placeholders.ts";
import { type KubernetesObject, releaseKeyOf } from "../config/apps/types.ts";
import { causesOf } from "../config/apps/unevaluated.ts";
import { referencesIn } from "../config/secrets/references.ts";
import { attempt, UserError } from "../util/errors.ts";
import { isFolder } from "../util/reader.ts";
import { dnsLabel, mostCommon } from "../util/strings.ts";
import { ClusterFiles } from "./cluster-files.ts";
import { proposeCrdOverlay, proposeOverlay, proposeValuesFiles } from "./first-install-values.ts";
import { findNeededObjects, type NeededObject } from "./flux-secrets.ts";
import { HelmReleases, helmReleaseVersion } from "./helm-releases.ts";
import {
  type BootstrapEntry,
  expandHelmfile,
  hadTemplate,
  inSequence,
  isHelmfile,
  isNamedLikeHelmfile,
  needsTemplates,
  parseHelmfile,
} from "./helmfile.ts";

/** References to the user's Flux files. */
export interface FluxProposal {
  /** The content of each `release.yaml`, by `<namespace>/<release>`, in the order found. */
  readonly releases: ReadonlyMap<string, Record<string, unknown>>;
  /** The content of `flux.yaml`. */
  readonly flux: Record<string, unknown>;
  /** The manifests that start Flux, such as those of `flux bootstrap`. They follow the releases. */
  readonly fluxManifests: readonly string[];
  /** The namespaces that the Secrets need, and that nothing else in the proposal creates. */
  readonly namespaces: readonly string[];
  /** The names of all releases that were found, including those that are left out. */
  readonly found: readonly string[];
  /** Why a release that was found could not be read, by `<namespace>/<release>`. */
  readonly unread: ReadonlyMap<string, string>;
  /** Why a helmfile may have releases that were not found, by its path. */
  readonly unreadHelmfiles: ReadonlyMap<string, string>;
  /** What is left out or needs a review, and why. */
  readonly omissions: readonly string[];
}

/** A repository has several clusters, and it is not known which is meant. */
export class AmbiguousClusterError extends UserError {
  /** Relative to the project. */
  readonly folders: readonly string[];

  constructor(folders: readonly string[]) {
    super(
      `Flux could start in ${folders.join(" or ")}. Specify this cluster's folder: --flux-path ` +
        `${folders[0]}`,
    );
    this.folders = folders;
  }
}

/**
 * Looks for Flux manifests and bootstrap helmfiles in the git repository. Writes nothing.
 *
 * @param clusterName - Selects a cluster's folders in a repository that has several.
 * @param fluxPath - The folder that Flux syncs, relative to the project.
 * @returns Undefined if the repository has neither.
 * @throws {AmbiguousClusterError}
 */
export function discoverFlux(
  projectRoot: string,
  clusterName: string,
  fluxPath?: string,
): FluxProposal | undefined {
  const repository = new Repository(projectRoot);
  const cluster = chooseCluster(repository, clusterName, fluxPath);
  const proposal = new Discovery(new FluxTree(repository, { cluster }), clusterName).propose();
  const { found, omissions, unreadHelmfiles } = proposal;
  const isEmpty = !cluster && found.length + omissions.length + unreadHelmfiles.size === 0;
  return isEmpty && repository.search(helmReleaseVersion).length === 0 ? undefined : proposal;
}

function chooseCluster(repository: Repository, name: string, fluxPath?: string) {
  const { projectRoot, gitRoot } = repository;
  if (fluxPath) {
    // Flux's own paths start at the root of the repository.
    const folder = [projectRoot, gitRoot].map((each) => resolve(each, fluxPath)).find(existsSync);
    if (folder && isFolder(projectRoot, folder)) return folder;
    throw new UserError(`--flux-path ${fluxPath} is not a folder of this repository.`);
  }
  const folders = findRoots(repository).map(({ folder }) => folder);
  const named = folders.filter((each) => relative(gitRoot, each).split(sep).includes(name));
  const candidates = named.length > 0 ? named : folders;
  if (candidates.length <= 1) return candidates[0];
  throw new AmbiguousClusterError(candidates.map((each) => relative(projectRoot, each)));
}

/** Builds a proposal, and records everything that it has to leave out. */
class Discovery {
  readonly #tree: FluxTree;
  readonly #repository: Repository;
  readonly #files: ClusterFiles;
  readonly #helmReleases: HelmReleases;
  readonly #omissions: string[] = [];
  readonly #unreadHelmfiles = new Map<string, string>();
  readonly #unread = new Map<string, string>();
  /** For each HelmRelease that was read, the folder above its namespace's folder. */
  readonly #namespaceParents: string[] = [];
  /** The objects of the manifests that the proposal refers to. */
  readonly #objects: KubernetesObject[] = [];

  constructor(tree: FluxTree, clusterName: string) {
    this.#tree = tree;
    this.#repository = tree.repository;
    this.#files = new ClusterFiles(tree, clusterName);
    this.#helmReleases = new HelmReleases(tree, this.#files);
  }

  propose(): FluxProposal {
    const folder = this.#tryOrOmit("The helmfile", () => this.#findBootstrapFolder());
    const near = folder ?? this.#repository.projectRoot;
    const listed = this.#helmReleases.withFluxNames(
      folder ? this.#readHelmfiles(folder) : [],
      near,
    );
    const entries = new Map(
      [...listed, ...this.#helmReleases.findEssential(listed)]
        // Sort CRD-only entries first, so that a full install of the same release replaces them.
        .toSorted((a, b) => Number(b.crdsOnly) - Number(a.crdsOnly))
        .map((entry) => [releaseKeyOf(entry), entry]),
    );

    const releases = this.#proposeReleases(entries, near);

    const { cluster } = this.#tree.settings;
    const usesFlux = cluster !== undefined || this.#helmReleases.written.length > 0;
    const { tree, files } = this.#findNamespaces([...entries.values()]);
    const secrets = folder && (usesFlux || listed.length > 0) ? this.#findSecrets(folder) : [];
    const manifests = [...files, ...secrets];
    const created = this.#objects.filter(({ kind }) => kind === "Namespace");
    const fluxManifests = this.#tryOrOmit("Flux itself", () => this.#findFluxManifests()) ?? [];
    const needed = this.#tryOrOmit("Flux's Secrets", () => findNeededObjects(this.#tree)) ?? [];
    manifests.push(...needed.flatMap((each) => this.#referToNeeded(each, folder)));

    const declared = [
      ...created.map(({ metadata }) => metadata.name),
      ...[...releases.keys()].map((key) => dirname(key)),
    ];
    const isNeeded = (kind: string, name: string) =>
      needed.some((each) => each.kind === kind && each.name === name);
    const namespaces = this.#objects
      .filter(({ kind, metadata }) => kind === "Secret" || isNeeded(kind, metadata.name))
      .flatMap(({ metadata }) => metadata.namespace || [])
      .filter((name) => !declared.includes(name) && dnsLabel.test(name));
    return {
      releases,
      flux: {
        cluster: cluster && (this.#relativePath(cluster) || "."),
        namespaces: tree,
        manifests: nonEmpty(manifests),
      },
      fluxManifests,
      namespaces: [...new Set(namespaces)],
      found: [...entries.values()].map(({ name }) => name),
      unread: this.#unread,
      unreadHelmfiles: this.#unreadHelmfiles,
      omissions: this.#omissions,
    };
  }

  /** Returns the manifests of the root Kustomization or FluxInstance, unless a chart has them. */
  #findFluxManifests(): string[] {
    const { start } = this.#tree.root;
    const root = start?.kustomization ?? start?.instance;
    if (!root) return [];
    const isInstance = this.#repository.documentsIn(root.path).map(kindOf).includes("FluxInstance");
    const isApplied = this.#objects.some(({ kind }) => /^(FluxInstance|Kustomization)$/.test(kind));
    if (isApplied || !(start?.kustomization || isInstance)) return [];
    // `flux bootstrap` keeps the controllers and their patches in the root's own subfolder.
    const hasOwnFolder = start?.kustomization && dirname(root.path) !== start.folder;
    const path = hasOwnFolder ? dirname(root.path) : root.path;
    return this.#readManifests(path, "flux-system") ? [this.#relativePath(path)] : [];
  }

  /** Returns the entry of `manifests` for an object that Flux needs, or names it as missing. */
  #referToNeeded({ kind, namespace, name, purpose }: NeededObject, near?: string): unknown[] {
    // Reflector and the replicators copy an object to other namespaces, as its annotations say.
    const isInNamespace = (metadata: KubernetesObject["metadata"]) =>
      metadata.namespace === namespace ||
      Object.keys(metadata.annotations ?? {}).some((key) => /^(reflector|replicator)\./.test(key));
    const isCreated = this.#objects.some(
      ({ kind: other, metadata }) =>
        other === kind && metadata.name === name && isInNamespace(metadata),
    );
    if (isCreated) return [];
    const candidates = this.#repository
      .declarationsOf(kind, name)
      .filter((each) => kindOf(each) === kind && (namespaceOf(each) ?? namespace) === namespace);
    const chosen = attempt(() =>
      this.#files.choose(candidates, near ?? this.#repository.projectRoot),
    );
    if (chosen && !(chosen instanceof UserError) && this.#readManifests(chosen.path, namespace))
      return [{ path: chosen.file, namespace }];
    const how = kind === "Secret" ? ", with op:// references or encrypted with SOPS" : "";
    this.#omissions.push(
      `Flux needs the ${kind} ${namespace}/${name} to ${purpose}. Add it to ` +
        `${namespace}/manifests/${how}`,
    );
    return [];
  }

  /**
   * Returns the folder that has one subfolder per namespace, such as `kubernetes/apps`. If the
   * Namespaces are declared elsewhere, it returns the files of the releases' Namespaces instead,
   * because their labels decide whether a CNI's pods may run.
   */
  #findNamespaces(entries: readonly BootstrapEntry[]): { tree?: string; files: string[] } {
    const { projectRoot } = this.#repository;
    const tree = mostCommon(this.#namespaceParents);
    const subject = `The namespace tree ${tree}`;
    const namespaces = tree
      ? this.#tryOrOmit(subject, () =>
          readNamespaceTree(this.#repository, resolve(projectRoot, tree)),
        )
      : undefined;
    const hasManifests = namespaces?.some(({ text }) => text !== "");
    const names = new Set(entries.filter((each) => !each.crdsOnly).map((each) => each.namespace));
    const files = hasManifests ? [] : [...names].flatMap((name) => this.#findNamespaceFile(name));
    if (!namespaces || files.length > 0) return { files: [...new Set(files)] };

    const context = this.#createContext("flux.yaml");
    const objects = this.#tryOrOmit(subject, () =>
      namespaces.map((each) => toObject(substituteAll(context, each), "")),
    );
    this.#objects.push(...(objects ?? []));
    return { tree: objects && tree, files };
  }

  /** Returns the file from which Flux applies a Namespace, if it has nothing but Namespaces. */
  #findNamespaceFile(name: string): string[] {
    const found = attempt(() => this.#tree.find({ kind: "Namespace", name }));
    if (!found || found instanceof UserError) return [];
    const { path, file } = found.document;
    const written = this.#repository.documentsIn(path);
    const isUsable =
      written.every((each) => kindOf(each) === "Namespace") &&
      written.some((each) => objectNameOf(each) === name);
    return isUsable && this.#readManifests(path, "") ? [file] : [];
  }

  #findBootstrapFolder(): string | undefined {
    const { texts, gitRoot, projectRoot } = this.#repository;
    const foldersOf = (isWanted: (file: string, text: string) => boolean) =>
      [...texts]
        .filter(([path, text]) => isWanted(path.slice(gitRoot.length), text))
        .map(([path]) => path.slice(gitRoot.length))
        .map((file) => gitRoot + (/^.*\/bootstrap(?=\/)/.exec(file)?.[0] ?? dirname(file)));

    const isNamed = (path: string) => isNamedLikeHelmfile(path.slice(gitRoot.length));
    for (const { message } of this.#repository.undecodableAmong(isNamed))
      this.#omissions.push(`A helmfile is left out: ${message}`);

    const withHelmfile = foldersOf(isHelmfile);
    const folders =
      withHelmfile.length > 0 ? withHelmfile : foldersOf((file) => file.includes("/bootstrap/"));
    const candidates = [...new Set(folders)].map((path) => ({ path }));
    return this.#files.choose(candidates, projectRoot)?.path;
  }

  /** helmfile runs the files of a `helmfile.d`, and those that a file lists, in sequence. */
  #readHelmfiles(folder: string): BootstrapEntry[] {
    const read = <T>(path: string, action: (repository: Repository, path: string) => T[]) => {
      const result = attempt(() => action(this.#repository, path));
      if (!(result instanceof UserError)) return result;
      this.#unreadHelmfiles.set(this.#relativePath(path), result.message);
      return [];
    };
    const paths = this.#files
      .textsIn(folder)
      .filter(([path, text]) => isHelmfile(path, text))
      .map(([path]) => path);
    const expanded = new Map(paths.map((path) => [path, read(path, expandHelmfile)]));
    const listed = [...expanded.values()].flatMap((files) => files.slice(0, -1));
    const parse = (path: string) => {
      const entries = read(path, parseHelmfile);
      const named = entries.filter((entry) => !hadTemplate(releaseKeyOf(entry)));
      if (named.length < entries.length)
        this.#unreadHelmfiles.set(this.#relativePath(path), needsTemplates);
      return named;
    };
    const runs = Map.groupBy(
      paths.filter((path) => !listed.includes(path)),
      (path) => (basename(dirname(path)) === "helmfile.d" ? dirname(path) : path),
    );
    return [...runs.values()].flatMap((run) =>
      inSequence(run.flatMap((path) => expanded.get(path) ?? []).map(parse)),
    );
  }

  #proposeReleases(entries: ReadonlyMap<string, BootstrapEntry>, near: string) {
    const releases = new Map<string, Record<string, unknown>>();
    for (const [key, entry] of entries) {
      const release = attempt(() => this.#proposeRelease(entry, near));
      const problem = release instanceof UserError ? release.message : release.todo;
      if (problem) this.#unread.set(key, String(problem));
      if (!(release instanceof UserError)) releases.set(key, release);
    }
    for (const [key, release] of releases)
      release.after = nonEmpty(needsOf(key, entries, releases));
    return releases;
  }

  #proposeRelease(entry: BootstrapEntry, near: string): Record<string, unknown> {
    const key = releaseKeyOf(entry);
    if (!/^[a-z0-9-]+\/[a-z0-9][a-z0-9.-]*$/.test(key))
      throw new UserError("it is not a valid release name.");
    const lifecycle = entry.crdsOnly ? "crds" : "bootstrap";
    const cni = (!entry.crdsOnly && cniName.test(entry.name)) || undefined;
    for (const command of entry.otherHooks)
      this.#omissions.push(
        `A hook of ${key} is left out: ${command.split("\n")[0]?.replaceAll("__template__", "{{…}}")}`,
      );

    const document = this.#helmReleases.choose(entry, near);
    if (!document) return this.#proposeChart(entry, { lifecycle, cni });

    const manifests = entry.manifests
      .filter((path) => this.#readManifests(path, entry.namespace))
      .map((path) => this.#relativePath(path));
    const release = { helmRelease: document.file, lifecycle, cni, manifests: nonEmpty(manifests) };
    // Matches `…/apps/<namespace>/…` and `…/apps/<subfolder>/<namespace>/…`.
    const [, tree] =
      new RegExp(`^(.*?\\bapps(/[^/]+)??)/${entry.namespace}/.+/`).exec(document.file) ?? [];
    if (tree) this.#namespaceParents.push(tree);
    return { ...release, ...this.#proposeValues(entry, document) };
  }

  /** Reads a HelmRelease, and returns the keys with which the first install follows the helmfile. */
  #proposeValues(entry: BootstrapEntry, document: SourceDocument) {
    const key = releaseKeyOf(entry);
    const context = this.#createContext(`${key}/release.yaml`);
    const readAs = (lifecycle: "crds" | "bootstrap") =>
      attempt(() => readHelmRelease(context, document.path, { ...entry, lifecycle }));
    const read = readAs(entry.crdsOnly ? "crds" : "bootstrap");
    if (read instanceof UserError) {
      this.#unread.set(key, listFailures(causesOf(read)));
      if (!entry.crdsOnly && entry.values && entry.values.kind !== "helm-release")
        this.#omissions.push(
          `${key} gets the HelmRelease's values. Compare them with the helmfile's, and add any ` +
            "difference to values in its release.yaml",
        );
      return undefined;
    }
    // A CRD-only helmfile rarely has values, and the HelmRelease's decide which CRDs Flux installs.
    const isPartial = () =>
      fieldAt(document.content, "spec.valuesFrom") && readAs("bootstrap") instanceof UserError;
    if (entry.crdsOnly && !isPartial()) return undefined;
    const propose = entry.crdsOnly ? proposeCrdOverlay : proposeOverlay;
    const { keys, note } = propose(this.#repository, entry.values, read.values);
    if (note) this.#omissions.push(`${key} ${note}`);
    return keys;
  }

  /** Declares the chart of a release that has no HelmRelease. */
  #proposeChart(entry: BootstrapEntry, settings: object): Record<string, unknown> {
    const values = proposeValuesFiles(this.#repository, entry.values ?? { kind: "unknown" });
    const release = { ...entry.chart, ...settings, ...values };
    for (const path of entry.manifests)
      this.#omissions.push(`Copy ${this.#relativePath(path)} to ${releaseKeyOf(entry)}/after/`);
    if (chartReleaseSchema.safeParse(release).success) return release;
    const todo =
      "No HelmRelease that Flux applies has this name. Add the chart, version and values.";
    return { ...settings, ...values, todo };
  }

  /** Returns the files with Secrets, or the outermost kustomizations that include them. */
  #findSecrets(folder: string): unknown[] {
    // In any other folder, the Secrets may have nothing to do with bootstrapping.
    if (!folder.endsWith(`${sep}bootstrap`)) return [];
    const paths = this.#files
      .textsIn(folder)
      .filter(([, text]) => /^kind: Secret\b/m.test(text))
      .map(([path]) => this.#repository.outermostIncluding(path, folder))
      .map((path) => (isKustomizationFile(path) ? dirname(path) : path));

    return [...new Set(paths)].flatMap((location): unknown[] => {
      const documents = this.#readManifests(location, "flux-system");
      if (!documents) return [];
      const path = this.#relativePath(location);
      const lacksNamespace = documents.some(
        (each) => kindOf(each) === "Secret" && !namespaceOf(each),
      );
      return [lacksNamespace ? { path, namespace: "flux-system" } : path];
    });
  }

  #readManifests(path: string, namespace: string): readonly SourceDocument[] | undefined {
    return this.#tryOrOmit(this.#relativePath(path), () => {
      if (!existsSync(path)) throw new UserError("it does not exist.");
      if (isNamedLikeTemplate(path) && /\{[{%]/.test(this.#repository.texts.get(path) ?? ""))
        throw new UserError("it is a template. Write plain YAML with op:// or SOPS values.");
      const { objects, sources } = buildManifests(this.#repository.projectRoot, path);
      for (const [file, text] of new Map(sources.map(({ file, text }) => [file, text])))
        referencesIn(file, text);
      const context = this.#createContext("flux.yaml");
      this.#objects.push(
        ...objects.map((each) => toObject(substituteAll(context, each), namespace)),
      );
      return objects;
    });
  }

  /** Records a UserError as an omission instead of throwing it. */
  #tryOrOmit<T>(subject: string, action: () => T): T | undefined {
    const result = attempt(action);
    if (!(result instanceof UserError)) return result;
    this.#omissions.push(`${subject} is left out: ${result.message}`);
    return undefined;
  }

  /** Creates a context that discards warnings. Validating the new stack shows them later. */
  #createContext(file: string): FluxContext {
    return { tree: this.#tree, file, substitute: {}, warn: () => {} };
  }

  #relativePath(path: string): string {
    return relative(this.#repository.projectRoot, path);
  }
}

/**
 * Returns the proposed releases that a release waits for. A dependency that was left out of the
 * proposal is replaced by its own dependencies.
 */
function needsOf(
  key: string,
  entries: ReadonlyMap<string, BootstrapEntry>,
  proposed: ReadonlyMap<string, unknown>,
): string[] {
  const entry = entries.get(key);
  const needs = new Set(entry?.crdsOnly ? [] : entry?.needs);
  for (const need of needs) {
    if (!proposed.has(need)) for (const next of entries.get(need)?.needs ?? []) needs.add(next);
  }
  return [...needs].filter((need) => proposed.has(need));
}

const nonEmpty = <T>(list: readonly T[]) => (list.length > 0 ? list : undefined);
