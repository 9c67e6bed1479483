/** Tells one cluster's files from those of the other clusters in its repository. */
import { relative, sep } from "node:path";
import { findRoots } from "../config/apps/flux/clusters.ts";
import type { Repository } from "../config/apps/flux/repository.ts";
import type { FluxTree } from "../config/apps/flux/tree.ts";
import { UserError } from "../util/errors.ts";

/** The files that may belong to one cluster. Paths are absolute. */
export class ClusterFiles {
  readonly #repository: Repository;
  readonly #clusterName: string;
  /** The names of the folders that set the other clusters apart, such as `staging`. */
  readonly #otherClusters: readonly string[];

  constructor(tree: FluxTree, clusterName: string) {
    this.#repository = tree.repository;
    this.#clusterName = clusterName;
    this.#otherClusters = namesOfOtherClusters(tree);
  }

  /** Returns the path and text of the YAML files in a folder, except those of other clusters. */
  textsIn(folder: string): [string, string][] {
    return [...this.#repository.texts].filter(
      ([path]) => !relative(folder, path).startsWith("..") && !this.#isOfOtherCluster(path),
    );
  }

  /** Picks a candidate: preferably with the cluster's name in its path, then closest to `near`. */
  choose<T extends { path: string }>(candidates: readonly T[], near: string): T | undefined {
    const named = candidates.filter(({ path }) =>
      relative(this.#repository.gitRoot, path).split(sep).includes(this.#clusterName),
    );
    const distance = ({ path }: T) => relative(near, path).split(`..${sep}`).length;
    const ours = candidates.filter(({ path }) => !this.#isOfOtherCluster(path));
    const pool =
      [named.filter((each) => ours.includes(each)), ours].find(({ length }) => length > 0) ??
      // A cluster may also build on the files of another.
      candidates;
    const shortest = Math.min(...pool.map(distance));
    const nearest = pool.filter((each) => distance(each) === shortest);
    const best = [...new Map(nearest.map((each) => [each.path, each])).values()];
    if (best.length <= 1) return best[0];
    throw new UserError(
      `it could be ${best.map(({ path }) => relative(this.#repository.projectRoot, path)).join(" or ")}.`,
    );
  }

  #isOfOtherCluster(path: string): boolean {
    const names = relative(this.#repository.gitRoot, path).split(sep);
    return this.#otherClusters.some((name) => names.includes(name));
  }
}

/** Returns the one name in which each similar cluster's folder differs from this cluster's. */
function namesOfOtherClusters({ repository, settings }: FluxTree): string[] {
  const own = settings.cluster?.split(sep) ?? [];
  return findRoots(repository)
    .map(({ folder }) => folder.split(sep))
    .filter((names) => names.length === own.length)
    .map((names) => names.filter((name, index) => name !== own[index]))
    .flatMap((different) => (different.length === 1 ? different : []))
    .filter((name) => name !== "bootstrap");
}
