/** What the files in the app folders declare, and how that is combined into one `Apps`. */

import { ConfigError, type ErrorCollector } from "../../util/config-error.ts";
import type { FluxContext, FluxTree } from "./flux/tree.ts";
import { leaveOutObjects } from "./leave-out.ts";
import { type OwnRelease, withOwn } from "./own-release.ts";
import { sortReleases } from "./release-order.ts";
import type { ManifestReferences } from "./schemas.ts";
import {
  type Apps,
  identityOf,
  type KubernetesObject,
  type Manifests,
  type Release,
  releaseKeyOf,
  type Unevaluated,
} from "./types.ts";

/** What the readers of all app folders share. */
export interface Reading {
  /** The folder of `Pulumi.yaml`, to which all paths are relative. */
  readonly root: string;
  readonly tree: FluxTree;
  /** Collects the errors, so that one run reports those of all files. */
  readonly errors: ErrorCollector;
  warn(location: string, text: string): void;
}

/** Returns the context for reading the Flux files that a `release.yaml` or `flux.yaml` names. */
export const fluxContextOf = (
  { tree, warn }: Reading,
  file: string,
  { substitute }: ManifestReferences,
): FluxContext => ({ tree, file, substitute, warn });

/** One thing that a file declares. A namespace may be declared more than once. */
export type Declaration =
  | NamespaceDeclaration
  | ManifestsDeclaration
  | { readonly type: "release"; readonly release: Release }
  | { readonly type: "own-release"; readonly own: OwnRelease }
  | { readonly type: "incomplete-release"; readonly release: Apps["incompleteReleases"][number] }
  | { readonly type: "unevaluated"; readonly part: Unevaluated }
  | { readonly type: "references"; readonly references: Apps["references"] };

interface NamespaceDeclaration {
  readonly type: "namespace";
  readonly name: string;
  readonly labels?: Readonly<Record<string, string>> | null;
  readonly annotations?: Readonly<Record<string, string>> | null;
}

interface ManifestsDeclaration {
  readonly type: "manifests";
  readonly group: Omit<Manifests, "objects">;
  /** Each object, with its `<file>:<line>`. */
  readonly objects: ReadonlyMap<KubernetesObject, string>;
}

const ofType = <Type extends Declaration["type"]>(type: Type, all: readonly Declaration[]) =>
  all.filter((each): each is Extract<Declaration, { type: Type }> => each.type === type);

const releasesIn = (declarations: readonly Declaration[]) =>
  ofType("release", declarations).map(({ release }) =>
    ofType("own-release", declarations)
      .map(({ own }) => own)
      .filter((own) => releaseKeyOf(own) === releaseKeyOf(release))
      .reduce(withOwn, release),
  );

const unevaluatedKeysIn = (declarations: readonly Declaration[]) =>
  ofType("unevaluated", declarations).flatMap(({ part }) =>
    part.type === "release" ? releaseKeyOf(part.release) : [],
  );

/** Lists the declared releases as `<namespace>/<release>`, without the incomplete ones. */
export const releaseKeysIn = (declarations: readonly Declaration[]) => [
  ...releasesIn(declarations).map(releaseKeyOf),
  ...unevaluatedKeysIn(declarations),
];

/**
 * Combines the declarations of all folders, which are in the order in which they were read.
 *
 * @throws {UserError} If something is declared twice, or the releases cannot be ordered.
 */
export function combineDeclarations(declarations: readonly Declaration[]): Omit<Apps, "warnings"> {
  const { fluxNamespaces, ...combined } = combineManifests(ofType("manifests", declarations));
  const { manifests, locations, unevaluated } = withoutRepeatsOfFlux({
    ...combined,
    unevaluated: ofType("unevaluated", declarations).map(({ part }) => part),
  });
  const releases = releasesIn(declarations);
  assertNoDuplicates({ releases, locations });

  // Leave a namespace from the user's Flux files to Flux, unless an app folder adds metadata to it.
  const namespaces = mergeNamespaces(ofType("namespace", declarations)).filter(
    ({ name, labels, annotations }) =>
      !fluxNamespaces.has(name) || Object.keys({ ...labels, ...annotations }).length > 0,
  );
  const incompleteReleases = ofType("incomplete-release", declarations).map(
    ({ release }) => release,
  );
  const skipped = [...incompleteReleases.map(releaseKeyOf), ...unevaluatedKeysIn(declarations)];
  const withoutSkipped = (release: Release) => ({
    ...release,
    after: release.after.filter((key) => !skipped.includes(key)),
  });
  return {
    namespaces,
    releases: sortReleases(releases.map(withoutSkipped)),
    incompleteReleases,
    unevaluated,
    manifests,
    locations,
    references: ofType("references", declarations).flatMap(({ references }) => references),
  };
}

/** Merges the declarations of each namespace. A later label or annotation replaces an earlier one. */
function mergeNamespaces(declarations: readonly NamespaceDeclaration[]): Apps["namespaces"] {
  return [...Map.groupBy(declarations, ({ name }) => name)].map(([name, group]) => ({
    name,
    labels: Object.assign({}, ...group.map(({ labels }) => labels)),
    annotations: Object.assign({}, ...group.map(({ annotations }) => annotations)),
  }));
}

/**
 * Lists the objects to apply. Flux's files often repeat a Namespace, so a Namespace is left out
 * once an earlier group creates it before all releases. `fluxNamespaces` names those Namespaces.
 */
function combineManifests(declarations: readonly ManifestsDeclaration[]) {
  const fluxNamespaces = new Set<string>();
  const groups = declarations.map(({ group, objects }) => {
    const kept = [...objects].filter(([{ kind, metadata }]) => {
      if (kind !== "Namespace") return true;
      const isNew = !fluxNamespaces.has(metadata.name);
      if (!group.release) fluxNamespaces.add(metadata.name);
      return isNew;
    });
    return { group, kept };
  });
  const manifests = groups
    .filter(({ kept }) => kept.length > 0)
    .map(({ group, kept }) => ({ ...group, objects: kept.map(([object]) => object) }));
  return { manifests, locations: new Map(groups.flatMap(({ kept }) => kept)), fluxNamespaces };
}

/** Leaves out each object of Flux's files that phoebe's own files, or an earlier file, declare too. */
function withoutRepeatsOfFlux(apps: Pick<Apps, "manifests" | "locations" | "unevaluated">) {
  const ownFirst = apps.manifests.toSorted((a, b) => Number(!!a.part) - Number(!!b.part));
  const objects = ownFirst.flatMap((group) => group.objects);
  const byIdentity = Map.groupBy(objects, identityOf);
  return leaveOutObjects(apps, (object) => {
    const [first = object] = byIdentity.get(identityOf(object)) ?? [];
    if (first === object) return undefined;
    return `${identityOf(object)} is declared twice, also in ${apps.locations.get(first)}. Remove one`;
  });
}

function assertNoDuplicates({ releases, locations }: Pick<Apps, "releases" | "locations">): void {
  const declarations = [
    ...releases.map((release) => ({
      id: `release ${releaseKeyOf(release)}`,
      location: release.folder,
    })),
    ...[...locations].map(([object, location]) => ({ id: identityOf(object), location })),
  ];
  const problems = [...Map.groupBy(declarations, ({ id }) => id)]
    .filter(([, group]) => group.length > 1)
    .map(([path, group]) => {
      const sources = group.map(({ location }) => location).join(" and ");
      return { path, detail: `is declared twice, in ${sources}. Remove one` };
    });
  if (problems.length > 0) throw new ConfigError("apps", problems);
}
