/** Proposes an apps folder that refers to the Flux manifests in a new project's repository. */

import { existsSync } from "node:fs";
import { dirname, relative, resolve, sep } from "node:path";
import { kindOf, type SourceDocument, stringAt } from "../config/apps/documents.ts";
import {
  readHelmRelease,
  releaseNameOf,
  releaseNamespacesOf,
} from "../config/apps/flux/helm-release.ts";
import { nearestTo, type Repository } from "../config/apps/flux/repository.ts";
import { readNamespaceTree } from "../config/apps/flux/tree.ts";
import { type FluxContext, openRepository, substituteAll } from "../config/apps/flux/variables.ts";
import { buildManifests } from "../config/apps/kustomize.ts";
import { toObject } from "../config/apps/manifests.ts";
import { chartReleaseSchema } from "../config/apps/schemas.ts";
import { releaseKeyOf } from "../config/apps/types.ts";
import { referencesIn } from "../config/secrets/references.ts";
import { UserError } from "../util/errors.ts";
import { mostCommon } from "../util/strings.ts";
import { type BootstrapEntry, isHelmfile, parseHelmfile } from "./helmfile.ts";

/** References to the user's Flux files. Each has been read successfully. */
export interface FluxProposal {
  /** The content of each `release.yaml`, by `<namespace>/<release>`. */
  readonly releases: ReadonlyMap<string, Record<string, unknown>>;
  /** The content of `flux.yaml`. */
  readonly flux: Record<string, unknown>;
  /** The names of all releases that were found, including those that are left out. */
  readonly found: readonly string[];
  /** What is left out, and why. */
  readonly omissions: readonly string[];
}

/** Matches the release names of CNIs. Flux may prefix a name with its namespace. */
export const cniName = /(^|-)(cilium|calico|tigera-operator|flannel|kube-ovn)$/;

/** The releases to propose if there is no helmfile: those that Flux needs, in install order. */
const essentialNames = [cniName, /(^|-)coredns$/, /(^|-)flux(2|-operator)?$/, /flux-instance$/];

/**
 * Looks for Flux manifests and their bootstrap helmfile in the git repository. Writes nothing.
 *
 * @param clusterName - Selects a cluster's folders in a repository that has several.
 * @returns Undefined if the repository has no HelmRelease.
 */
export function discoverFlux(projectRoot: string, clusterName: string): FluxProposal | undefined {
  const repository = openRepository(projectRoot);
  const helmReleases = repository
    .search("helm.toolkit.fluxcd.io/", "chart")
    .filter((each) => kindOf(each) === "HelmRelease");
  if (helmReleases.length === 0) return undefined;
  const folder = `/clusters/${clusterName}/`;
  const path = [...repository.texts.keys()].find((each) => each.includes(folder));
  repository.clusterFolder = path?.slice(0, path.lastIndexOf(folder) + folder.length - 1);
  return new Discovery(repository, helmReleases, clusterName).propose();
}

/** Builds a proposal, and records everything that it has to leave out. */
class Discovery {
  readonly #repository: Repository;
  readonly #helmReleases: readonly SourceDocument[];
  readonly #clusterName: string;
  readonly #omissions: string[] = [];
  /** For each HelmRelease that was read, the folder above its namespace's folder. */
  readonly #namespaceParents: string[] = [];

  constructor(repository: Repository, helmReleases: SourceDocument[], clusterName: string) {
    this.#repository = repository;
    this.#helmReleases = helmReleases;
    this.#clusterName = clusterName;
  }

  propose(): FluxProposal {
    const folder = this.#tryOrOmit("The helmfile", () => this.#findBootstrapFolder());
    const listed = folder ? this.#readHelmfiles(folder) : [];
    const entries = new Map(
      (listed.length > 0 ? listed : this.#findEssentialReleases())
        // Sort CRD-only entries first, so that a full install of the same release replaces them.
        .toSorted((a, b) => Number(b.crdsOnly) - Number(a.crdsOnly))
        .map((entry) => [releaseKeyOf(entry), entry]),
    );

    const releases = new Map<string, Record<string, unknown>>();
    for (const [key, entry] of entries) {
      const near = folder ?? this.#repository.projectRoot;
      const release = this.#tryOrOmit(key, () => this.#proposeRelease(entry, near));
      if (release) releases.set(key, release);
    }
    for (const [key, release] of releases)
      release.after = nonEmpty(needsOf(key, entries, releases));

    const manifests = nonEmpty(folder ? this.#findSecrets(folder) : []);
    const cluster =
      this.#repository.clusterFolder && this.#relativePath(this.#repository.clusterFolder);
    const flux = { cluster, namespaces: this.#findNamespaceTree(), manifests };
    const found = [...entries.values()].map(({ name }) => name);
    return { releases, flux, found, omissions: this.#omissions };
  }

  /** Returns the folder that has one subfolder per namespace, such as `kubernetes/apps`. */
  #findNamespaceTree(): string | undefined {
    const tree = mostCommon(this.#namespaceParents);
    if (!tree) return undefined;
    return this.#tryOrOmit(`The namespace tree ${tree}`, () => {
      const namespaces = readNamespaceTree(
        this.#repository,
        resolve(this.#repository.projectRoot, tree),
      );
      for (const each of namespaces) substituteAll(this.#createContext("flux.yaml"), each);
      return tree;
    });
  }

  #findBootstrapFolder(): string | undefined {
    const { texts, gitRoot, projectRoot } = this.#repository;
    const foldersOf = (isWanted: (file: string, text: string) => boolean) =>
      [...texts]
        .filter(([path, text]) => isWanted(path.slice(gitRoot.length), text))
        .map(([path]) => path.slice(gitRoot.length))
        .map((file) => gitRoot + (/^.*\/bootstrap(?=\/)/.exec(file)?.[0] ?? dirname(file)));

    const withHelmfile = foldersOf(isHelmfile);
    const folders =
      withHelmfile.length > 0 ? withHelmfile : foldersOf((file) => file.includes("/bootstrap/"));
    const candidates = [...new Set(folders)].map((path) => ({ path }));
    return this.#choose(candidates, projectRoot)?.path;
  }

  #readHelmfiles(folder: string): BootstrapEntry[] {
    return this.#filesIn(folder)
      .filter(([path, text]) => isHelmfile(path, text))
      .flatMap(
        ([path, text]) =>
          this.#tryOrOmit(this.#relativePath(path), () => parseHelmfile(path, text)) ?? [],
      );
  }

  #findEssentialReleases(): BootstrapEntry[] {
    const found = essentialNames.flatMap((pattern) => {
      const document = this.#helmReleases.find((each) => pattern.test(releaseNameOf(each)));
      if (!document) return [];
      const name = releaseNameOf(document);
      const [namespace = name.includes("flux") ? "flux-system" : "kube-system"] =
        releaseNamespacesOf(this.#repository, document);
      return { namespace, name, crdsOnly: false, manifests: [], otherHooks: [] };
    });
    return found.map((each, index) => ({
      ...each,
      needs: found.slice(0, index).slice(-1).map(releaseKeyOf), // the previous release, if any
    }));
  }

  #proposeRelease(entry: BootstrapEntry, near: string): Record<string, unknown> {
    if (!/^[a-z0-9-]+\/[a-z0-9][a-z0-9.-]*$/.test(releaseKeyOf(entry)))
      throw new UserError("it is not a valid release name.");
    const lifecycle = entry.crdsOnly ? "crds" : "bootstrap";
    const cni = (!entry.crdsOnly && cniName.test(entry.name)) || undefined;
    for (const command of entry.otherHooks)
      this.#omissions.push(
        `A hook of ${releaseKeyOf(entry)} is left out: ${command.split("\n")[0]}`,
      );

    const document = this.#findHelmRelease(entry, near);
    if (!document) {
      const release = { ...entry.chart, lifecycle, cni };
      const isComplete = chartReleaseSchema.safeParse(release).success;
      if (isComplete && entry.manifests.length === 0) return release;
      throw new UserError("it has no HelmRelease file. Declare its chart in a release.yaml.");
    }

    const context = this.#createContext(`${releaseKeyOf(entry)}/release.yaml`);
    readHelmRelease(context, document.path, { ...entry, lifecycle });
    // Matches `…/apps/<namespace>/…` and `…/apps/<subfolder>/<namespace>/…`.
    const namespace = entry.namespace.replace(/[^\w-]/g, "\\$&");
    const [, tree] =
      new RegExp(`^(.*?\\bapps(/[^/]+)??)/${namespace}/.+/`).exec(document.file) ?? [];
    if (tree) this.#namespaceParents.push(tree);

    const manifests = entry.manifests
      .filter((path) => this.#readManifests(context, path))
      .map((path) => this.#relativePath(path));
    return { helmRelease: document.file, lifecycle, cni, manifests: nonEmpty(manifests) };
  }

  #findHelmRelease({ name, namespace }: BootstrapEntry, near: string) {
    const named = this.#helmReleases.filter((each) => releaseNameOf(each) === name);
    const inNamespace = named.filter((each) =>
      releaseNamespacesOf(this.#repository, each).includes(namespace),
    );
    return this.#choose(
      this.#repository.inCluster(inNamespace.length > 0 ? inNamespace : named),
      near,
    );
  }

  /** Returns the files with Secrets, or the outermost kustomizations that include them. */
  #findSecrets(folder: string): unknown[] {
    // In any other folder, the Secrets may have nothing to do with bootstrapping.
    if (!folder.endsWith(`${sep}bootstrap`)) return [];
    const paths = this.#filesIn(folder)
      .filter(([, text]) => /^kind: Secret\b/m.test(text))
      .map(([path]) => {
        const [includedBy = []] = this.#repository.chainsTo(path);
        const outermost = includedBy.findLast((each) => each.path.startsWith(folder + sep));
        return outermost ? dirname(outermost.path) : path;
      });

    return [...new Set(paths)].flatMap((location): unknown[] => {
      const documents = this.#readManifests(this.#createContext("flux.yaml"), location);
      if (!documents) return [];
      const path = this.#relativePath(location);
      const lacksNamespace = documents.some(
        (each) => kindOf(each) === "Secret" && !stringAt(each.content, "metadata.namespace"),
      );
      return [lacksNamespace ? { path, namespace: "flux-system" } : path];
    });
  }

  #readManifests(context: FluxContext, path: string): readonly SourceDocument[] | undefined {
    return this.#tryOrOmit(this.#relativePath(path), () => {
      if (!existsSync(path)) throw new UserError("it does not exist.");
      if (/\{[{%]/.test(this.#repository.texts.get(path) ?? "") && !/\.ya?ml$/.test(path))
        throw new UserError("it is a template. Write plain YAML with op:// or SOPS values.");
      const { objects, sources } = buildManifests(this.#repository.projectRoot, path);
      for (const { file, text } of sources) referencesIn(file, text);
      for (const document of objects) toObject(substituteAll(context, document), "default");
      return objects;
    });
  }

  /** Picks a candidate: preferably with the cluster's name in its path, then closest to `near`. */
  #choose<T extends { path: string }>(candidates: readonly T[], near: string): T | undefined {
    const named = candidates.filter(({ path }) =>
      relative(this.#repository.gitRoot, path).split(sep).includes(this.#clusterName),
    );
    const best = nearestTo(near, named.length > 0 ? named : candidates);
    if (best.length <= 1) return best[0];
    throw new UserError(
      `it could be ${best.map(({ path }) => this.#relativePath(path)).join(" or ")}.`,
    );
  }

  /** Records a UserError as an omission instead of throwing it. */
  #tryOrOmit<T>(subject: string, action: () => T): T | undefined {
    try {
      return action();
    } catch (error) {
      if (!(error instanceof UserError)) throw error;
      this.#omissions.push(`${subject} is left out: ${error.message}`);
      return undefined;
    }
  }

  /** Creates a context that discards warnings. Validating the new stack shows them later. */
  #createContext(file: string): FluxContext {
    return { repository: this.#repository, file, substitute: {}, warn: () => {} };
  }

  /** Returns the path and text of the YAML files in a folder. */
  #filesIn(folder: string): [string, string][] {
    return [...this.#repository.texts].filter(([path]) => !relative(folder, path).startsWith(".."));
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
