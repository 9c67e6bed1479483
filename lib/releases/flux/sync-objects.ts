/** Finds the objects that tell Flux what to sync: sources, Kustomizations and FluxInstances. */

import { decodeRevision, isDeployed, type Revision } from "../../clients/helm/revisions.ts";
import { stringAt } from "../../config/apps/documents.ts";
import { parseRendered } from "../../config/apps/rendered.ts";
import type { Apps, KubernetesObject, Release } from "../../config/apps/types.ts";
import { UserError } from "../../util/errors.ts";
import type { ApiReader } from "../api.ts";
import { readHistory } from "../history.ts";
import { findObject, type LiveManifest } from "../objects.ts";

/** A sync object that the stack creates, directly or through a chart or a FluxInstance. */
export interface SyncObject {
  readonly object: KubernetesObject;
  /** Undefined if the object does not exist. */
  readonly live: LiveManifest | undefined;
  /** The release whose chart has the object, with its revisions, newest first. */
  readonly chart?: { readonly release: Release; readonly revisions: readonly Revision[] };
}

const sourceApi = "source.toolkit.fluxcd.io/v1";

/** The API version of Flux's Kustomizations. */
export const kustomizationApi = "kustomize.toolkit.fluxcd.io/v1";

/** The annotation that asks Flux to reconcile an object now. */
export const retryAnnotation = "reconcile.fluxcd.io/requestedAt";

const isSyncObject = ({ apiVersion, kind }: KubernetesObject) =>
  /fluxcd\.(controlplane\.)?io\//.test(apiVersion) &&
  ["GitRepository", "OCIRepository", "Bucket", "Kustomization", "FluxInstance"].includes(kind);

/** Returns only what identifies an object. */
export const referenceTo = ({ apiVersion, kind, metadata }: KubernetesObject) => ({
  apiVersion,
  kind,
  metadata: { name: metadata.name, namespace: metadata.namespace },
});

/**
 * Reads the stack's sync objects. Their names come from the stack and from Helm's records, so a
 * tenant's objects are never among them.
 *
 * @throws If a request fails, or a Helm record cannot be read.
 */
export async function readSyncObjects(
  api: ApiReader,
  { manifests, releases }: Pick<Apps, "releases" | "manifests">,
): Promise<SyncObject[]> {
  const read = async (object: KubernetesObject, chart?: SyncObject["chart"]) => {
    const found = { object, live: (await findObject(api, object))?.live, chart };
    const generated = generatedBy(found).map(async (each) => ({
      object: each,
      live: (await findObject(api, each))?.live,
    }));
    // Until the operator has created its objects, the FluxInstance's own condition says why.
    return [found, ...(await Promise.all(generated)).filter(({ live }) => live)];
  };
  const readChart = async (release: Release) => {
    const { revisions } = await readHistory(api, release);
    const objects = syncObjectsIn(release, revisions.find(isDeployed));
    return (await Promise.all(objects.map((each) => read(each, { release, revisions })))).flat();
  };

  const declared = manifests.flatMap(({ objects }) => objects).filter(isSyncObject);
  // Such as flux-instance and flux2-sync. The records of other charts are large, and are not read.
  const charts = releases.filter(
    ({ lifecycle, chart, name }) => lifecycle !== "crds" && /\bflux/.test(`${chart} ${name}`),
  );
  const found = [...declared.map((object) => read(object)), ...charts.map(readChart)];
  return (await Promise.all(found)).flat();
}

function syncObjectsIn({ namespace, name }: Release, revision: Revision | undefined) {
  const { manifest = "" } = revision ? decodeRevision(revision) : {};
  // Flux's CRDs name the same API groups, and are slow to parse.
  const candidates = manifest
    .split(/^---(?=\s|$)/m)
    .filter((document) => !/^kind: CustomResourceDefinition$/m.test(document));
  try {
    return candidates
      .flatMap((document) => parseRendered(document, "fluxcd."))
      .map(({ object }) => ({ ...object, metadata: { namespace, ...object.metadata } }))
      .filter(isSyncObject);
  } catch {
    throw new UserError(`Helm's record of ${namespace}/${name} has a manifest that is not YAML.`);
  }
}

/**
 * Returns the source and the Kustomization that flux-operator creates for a FluxInstance.
 *
 * @see https://fluxcd.control-plane.io/operator/fluxinstance/#sync-configuration
 */
function generatedBy({ object, live }: SyncObject): KubernetesObject[] {
  const kind = stringAt(live, "spec.sync.kind");
  if (object.kind !== "FluxInstance" || !kind) return [];
  const { namespace } = object.metadata;
  const metadata = { namespace, name: stringAt(live, "spec.sync.name") || String(namespace) };
  return [
    { apiVersion: sourceApi, kind, metadata },
    { apiVersion: kustomizationApi, kind: "Kustomization", metadata },
  ];
}
