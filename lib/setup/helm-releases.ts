/** Finds the HelmReleases that stand for a cluster's bootstrap releases. */
import { join, sep } from "node:path";
import { cniName } from "../config/apps/cni.ts";
import { kindOf, objectNameOf, type SourceDocument } from "../config/apps/documents.ts";
import {
  readHelmRelease,
  releaseNameOf,
  releaseNamespaceOf,
} from "../config/apps/flux/helm-release.ts";
import type { FluxTree } from "../config/apps/flux/tree.ts";
import { releaseKeyOf } from "../config/apps/types.ts";
import { attempt, UserError } from "../util/errors.ts";
import type { ClusterFiles } from "./cluster-files.ts";
import type { BootstrapEntry } from "./helmfile.ts";

/** Matches a file that declares a HelmRelease. */
export const helmReleaseVersion = /apiVersion["']?: *["']?helm\.toolkit\.fluxcd\.io\//;

/** The releases that Flux needs, in install order. They are proposed even if no helmfile has them. */
const essentialNames = [cniName, /(^|-)coredns$/, /(^|-)flux(2|-operator)?$/, /flux-instance$/];

/** The HelmReleases of a repository. `near` is the folder whose closest candidate is preferred. */
export class HelmReleases {
  /** All of them, as they are written. */
  readonly written: readonly SourceDocument[];
  readonly #tree: FluxTree;
  readonly #files: ClusterFiles;

  constructor(tree: FluxTree, files: ClusterFiles) {
    this.#tree = tree;
    this.#files = files;
    this.written = tree.repository
      .search(helmReleaseVersion)
      .filter((each) => kindOf(each) === "HelmRelease");
  }

  /** Returns the releases that Flux needs, and that no helmfile lists. */
  findEssential(listed: readonly BootstrapEntry[]): BootstrapEntry[] {
    const found: BootstrapEntry[] = [];
    let previous: BootstrapEntry | undefined;
    for (const pattern of essentialNames) {
      const isWanted = (name: string) => pattern.test(name);
      const known = listed.find(({ name, crdsOnly }) => isWanted(name) && !crdsOnly);
      const [document] = known ? [] : this.#findHelmReleases(isWanted);
      if (document) {
        const name = releaseNameOf(document);
        const namespace =
          releaseNamespaceOf(document) ?? (name.includes("flux") ? "flux-system" : "kube-system");
        const needs = previous ? [releaseKeyOf(previous)] : [];
        found.push({ namespace, name, needs, crdsOnly: false, manifests: [], otherHooks: [] });
      }
      previous = known ?? (document ? found.at(-1) : previous);
    }
    return found;
  }

  /** Returns the HelmReleases that Flux applies under a release name. */
  #findHelmReleases(isWanted: (name: string) => boolean): SourceDocument[] {
    const written = this.written.filter((each) =>
      [releaseNameOf(each), objectNameOf(each) ?? ""].some(isWanted),
    );
    return this.#asApplied(written, (each) => isWanted(releaseNameOf(each)));
  }

  /**
   * Returns the wanted HelmReleases that Flux builds from these files. If a broken Kustomization may
   * apply one, they are returned as they are written, so that reading them reports the cause.
   */
  #asApplied(written: SourceDocument[], isWanted: (built: SourceDocument) => boolean) {
    const paths = [...new Set(written.map(({ path }) => path))];
    const applied = attempt(() => {
      const { found, failures } = this.#tree.builtFrom(paths, "HelmRelease", (object) =>
        isWanted(this.#tree.resolve(object)),
      );
      if (failures.length > 0) return written;
      return found.map((object) => {
        const document = this.#tree.resolve(object);
        // A patch can erase an object's origin.
        const origin = written.find(({ path }) => object.sync?.files.has(path));
        return paths.includes(document.path) || !origin
          ? document
          : { ...origin, content: document.content };
      });
    });
    return applied instanceof UserError ? written : applied;
  }

  /** Returns the HelmRelease that has an entry's name. */
  choose(entry: BootstrapEntry, near: string): SourceDocument | undefined {
    const named = this.#findHelmReleases((name) => name === entry.name);
    const inNamespace = named.filter((each) => releaseNamespaceOf(each) === entry.namespace);
    return this.#files.choose(inNamespace.length > 0 ? inNamespace : named, near);
  }

  /** Gives the entries the names that Flux uses. Otherwise Flux would install a second release. */
  withFluxNames(entries: readonly BootstrapEntry[], near: string): BootstrapEntry[] {
    const names = new Map(
      entries.map((entry) => {
        const named = attempt(() => this.choose(entry, near));
        const found = named ?? attempt(() => this.#findUnderOtherName(entry, entries, near));
        const { namespace, name, crdsOnly } = entry;
        // CRDs have no namespace, so a helmfile that takes only those works with any.
        if (!found || found instanceof UserError || (named && !crdsOnly))
          return [releaseKeyOf(entry), { namespace, name }];
        const ofFlux = { namespace: releaseNamespaceOf(found) ?? namespace };
        return [releaseKeyOf(entry), { ...ofFlux, name: releaseNameOf(found) }];
      }),
    );
    const rename = (key: string) => {
      const renamed = names.get(key);
      return renamed ? releaseKeyOf(renamed) : key;
    };
    return entries.map((entry) => ({
      ...entry,
      ...names.get(releaseKeyOf(entry)),
      needs: entry.needs.map(rename),
    }));
  }

  /**
   * Finds the HelmRelease whose object, or whose folder `<namespace>/<name>/`, has an entry's name.
   * A helmfile's templates usually read the chart from that folder.
   */
  #findUnderOtherName(entry: BootstrapEntry, all: readonly BootstrapEntry[], near: string) {
    const folder = join(sep, entry.namespace, entry.name, sep);
    const isWanted = (each: SourceDocument) =>
      objectNameOf(each) === entry.name || each.path.includes(folder);
    const candidates = this.#asApplied(this.written.filter(isWanted), isWanted)
      .filter((each) => !all.some(({ name }) => name === releaseNameOf(each)))
      .filter((each) => this.#mayHaveChart(each, entry));
    const inAppFolder = candidates.filter(({ path }) => path.includes(join(folder, "app", sep)));
    return this.#files.choose(inAppFolder.length > 0 ? inAppFolder : candidates, near);
  }

  /** If the helmfile names a chart, only a HelmRelease with that chart is the same release. */
  #mayHaveChart(document: SourceDocument, { chart, namespace }: BootstrapEntry): boolean {
    if (!chart?.chart) return true;
    const context = { tree: this.#tree, file: "release.yaml", substitute: {}, warn: () => {} };
    const read = attempt(() =>
      readHelmRelease(context, document.path, {
        namespace: releaseNamespaceOf(document) ?? namespace,
        name: releaseNameOf(document),
        lifecycle: "crds",
      }),
    );
    return !(read instanceof UserError) && read.chart === chart.chart;
  }
}
