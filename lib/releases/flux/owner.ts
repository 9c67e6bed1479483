/** Finds the HelmRelease behind a release. Flux names it in the labels of all that it applies. */

import { YAMLError } from "yaml";
import { decodeRevision, type ReleaseRef, type Revision } from "../../clients/helm/revisions.ts";
import type { Metadata } from "../../clients/kubernetes/types.ts";
import { fieldAt, stringAt } from "../../config/apps/documents.ts";
import type { KubernetesObject } from "../../config/apps/types.ts";
import { controllerKinds } from "../../rollout/health/workloads.ts";
import type { ApiReader, BootstrapRelease } from "../api.ts";
import { lastingObjectsIn } from "../drift.ts";
import { findObject, type LiveManifest } from "../objects.ts";

/** A release, and where the stack says that its history is. */
export type StoredRelease = ReleaseRef & Pick<BootstrapRelease, "storageNamespace">;

/** What the cluster says about Flux's part in a release. */
export interface Owner {
  /** Undefined if it has been deleted, or is in another cluster. */
  readonly helmRelease: LiveManifest | undefined;
  /** Whether the running objects are Flux's. Otherwise the HelmRelease has yet to apply them. */
  readonly hasApplied: boolean;
  /** The namespace in which Flux keeps the release's history, and its name for the release. */
  readonly storage: ReleaseRef;
}

/** An object as the API server lists it. */
interface Running {
  readonly kind: string;
  readonly metadata: Pick<Metadata, "name" | "labels" | "annotations">;
}

const group = "helm.toolkit.fluxcd.io";

/** The label in which Flux gives each object of a release the namespace of its HelmRelease. */
export const originLabel = `${group}/namespace`;

const helmReleasesIn = (namespace: string) =>
  `/apis/${group}/v2/namespaces/${namespace}/helmreleases`;
const hasOrigin = ({ metadata }: Running) => metadata.labels?.[originLabel] !== undefined;
const releaseNameOf = ({ metadata }: Running) =>
  metadata.annotations?.["meta.helm.sh/release-name"];

/**
 * Returns the HelmRelease that a release's running objects name, or else one that is about to take
 * them over. A tenant can write neither those objects nor that HelmRelease.
 *
 * @param record - A revision that lists the release's objects, if there is one.
 */
export async function findOwner(
  api: ApiReader,
  release: StoredRelease,
  record: Revision | undefined,
): Promise<Owner | undefined> {
  const applied = (await listRunning(api, release, record)).find(hasOrigin);
  if (!applied) {
    const helmRelease = await findWaitingHelmRelease(api, release);
    if (!helmRelease) return undefined;
    const storage = { namespace: storageOf(helmRelease), name: release.name };
    return { helmRelease, hasApplied: false, storage };
  }
  const { [originLabel]: origin = "", [`${group}/name`]: name } = applied.metadata.labels ?? {};
  const helmRelease = name
    ? await api.find<LiveManifest>(`${helmReleasesIn(origin)}/${name}`)
    : undefined;
  const namespace = helmRelease ? storageOf(helmRelease) : origin;
  const storage = { namespace, name: releaseNameOf(applied) ?? release.name };
  return { helmRelease, hasApplied: true, storage };
}

/** Whether Flux leaves a HelmRelease's objects alone. */
export const isSuspended = (helmRelease: LiveManifest) =>
  fieldAt(helmRelease, "spec.suspend") === true;

/** The status goes first, because Flux may not have applied an edit of the spec yet. */
const storageOf = (helmRelease: LiveManifest) =>
  stringAt(helmRelease, "status.storageNamespace") ||
  stringAt(helmRelease, "spec.storageNamespace") ||
  String(helmRelease.metadata.namespace);

/**
 * Lists a release's workloads in its namespace, or one of its other objects if it has no workload
 * there. Flux may have taken them over under another release name, so the record counts too.
 */
async function listRunning(api: ApiReader, release: ReleaseRef, record: Revision | undefined) {
  const lists = controllerKinds.map(async (kind) => {
    const path = `/apis/apps/v1/namespaces/${release.namespace}/${kind.toLowerCase()}s`;
    const { items } = await api.get<{ items: Omit<Running, "kind">[] }>(path);
    return items.map(({ metadata }): Running => ({ kind, metadata }));
  });
  const workloads = (await Promise.all(lists)).flat();
  // Another namespace's release may have the same name, and a workload here.
  const isFromHere = ({ metadata }: Running) =>
    [undefined, release.namespace].includes(
      metadata.annotations?.["meta.helm.sh/release-namespace"],
    );
  const named = workloads.filter(isFromHere).filter((each) => releaseNameOf(each) === release.name);
  // A manifest is slow to parse.
  if (named.some(hasOrigin) || (named.length > 0 && !workloads.some(hasOrigin))) return named;

  const listed = record ? listRecorded(release, record) : [];
  const renamed = workloads.filter(({ kind, metadata }) =>
    listed.some((each) => each.kind === kind && each.metadata.name === metadata.name),
  );
  if (named.length + renamed.length > 0) return [...named, ...renamed];
  for (const object of listed) {
    const found = await findObject(api, object);
    if (found) return [found.live];
  }
  return [];
}

/** Lists a revision's objects, except those in other namespaces, which may be a tenant's. */
function listRecorded({ namespace }: ReleaseRef, record: Revision): KubernetesObject[] {
  try {
    return lastingObjectsIn(decodeRevision(record).manifest ?? "", namespace).filter(
      ({ metadata }) => (metadata.namespace ?? namespace) === namespace,
    );
  } catch (error) {
    // Helm accepts some invalid YAML.
    if (error instanceof YAMLError) return [];
    throw error;
  }
}

/** Finds a HelmRelease for a release, in the namespaces whose users control that release or Flux. */
async function findWaitingHelmRelease(api: ApiReader, release: StoredRelease) {
  const { namespace, storageNamespace = namespace } = release;
  const lists = [...new Set([namespace, storageNamespace, "flux-system"])].map((each) =>
    api.find<{ items: LiveManifest[] }>(helmReleasesIn(each)),
  );
  return (await Promise.all(lists))
    .flatMap((list) => list?.items ?? [])
    .find((each) => {
      const target = stringAt(each, "spec.targetNamespace");
      const name =
        stringAt(each, "spec.releaseName") ||
        [target, each.metadata.name].filter(Boolean).join("-");
      const isHere = (target || each.metadata.namespace) === namespace;
      return isHere && name === release.name && !fieldAt(each, "spec.kubeConfig");
    });
}
