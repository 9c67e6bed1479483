/**
 * Decides whether phoebe may still correct what it has created for Flux. That needs two facts: no
 * Kustomization has applied anything, and nobody but phoebe has written the object or the release.
 */
import { isDeepStrictEqual } from "node:util";
import {
  decodeRevision,
  isDeployed,
  isInstalledByStep,
  type Revision,
} from "../../clients/helm/revisions.ts";
import { fieldAt, listAt } from "../../config/apps/documents.ts";
import type { KubernetesObject, Release } from "../../config/apps/types.ts";
import { isMapping } from "../../util/values.ts";
import type { ApiReader } from "../api.ts";
import type { Fields } from "../managed-fields.ts";
import { encodeStringData, type LiveManifest } from "../objects.ts";
import { kustomizationApi } from "./sync-objects.ts";

/**
 * Whether any Kustomization has applied an object. Other evidence misleads: a source loses its
 * artifact when its controller restarts during an outage, `lastAppliedRevision` is set only after
 * the health checks pass, and phoebe itself applies objects under Flux's field manager. All
 * namespaces count, because the root Kustomization may have been created again. So a tenant can
 * prevent a correction, but cannot cause one.
 *
 * @see https://fluxcd.io/flux/components/kustomize/kustomizations/#inventory
 */
export async function hasFluxSynced(api: ApiReader): Promise<boolean> {
  const [name] = kustomizationApi.split("/");
  const group = await api.find<{ preferredVersion: { groupVersion: string } }>(`/apis/${name}`);
  if (!group) return false;
  const path = `/apis/${group.preferredVersion.groupVersion}/kustomizations`;
  const { items } = await api.get<{ items: unknown[] }>(path);
  // A path without manifests gives a revision and an empty inventory.
  return items.some((item) =>
    fieldAt(item, "status.inventory")
      ? listAt(item, "status.inventory.entries").length > 0
      : fieldAt(item, "status.lastAppliedRevision"),
  );
}

/** Whether Flux has applied an object. An apply that fails halfway leaves labels, but no inventory. */
export const isAppliedByFlux = ({ metadata: { labels = {} } }: LiveManifest) =>
  "kustomize.toolkit.fluxcd.io/name" in labels || "helm.toolkit.fluxcd.io/name" in labels;

const contentKeyOf = ({ kind }: KubernetesObject) => (kind === "Secret" ? "data" : "spec");

/** Returns the field managers of an object's spec or data. phoebe applies it in Flux's name. */
function ownersOf(object: KubernetesObject, { metadata }: LiveManifest) {
  return (metadata.managedFields ?? []).flatMap(({ manager, operation, fieldsV1 }) => {
    const fields = fieldsV1?.[`f:${contentKeyOf(object)}`];
    const isPhoebe = manager === "kustomize-controller" && operation === "Apply";
    return fields ? [{ isPhoebe, fields }] : [];
  });
}

/** Whether an object is as phoebe applied it, and the API server would accept its file. */
export function isCorrectable(object: KubernetesObject, live: LiveManifest): boolean {
  const owners = ownersOf(object, live);
  const isImmutable = live.immutable === true || (object.type ?? live.type) !== live.type;
  const isUntouched = owners.length > 0 && owners.every(({ isPhoebe }) => isPhoebe);
  return isUntouched && !isAppliedByFlux(live) && !isImmutable;
}

/** Whether an object's spec or data differs from its file. The API server's defaults do not count. */
export function differsFromFile(object: KubernetesObject, live: LiveManifest): boolean {
  const key = contentKeyOf(object);
  const declared = encodeStringData(object)[key];
  return (
    !contains(live[key], declared) ||
    ownersOf(object, live).some(({ isPhoebe, fields }) => isPhoebe && lacksField(declared, fields))
  );
}

function contains(live: unknown, declared: unknown): boolean {
  if (Array.isArray(declared)) {
    const items = Array.isArray(live) ? live : [];
    return items.length === declared.length && declared.every((d, i) => contains(items[i], d));
  }
  if (!isMapping(declared)) return declared === null || declared === undefined || declared === live;
  const fields = isMapping(live) ? live : {};
  return Object.entries(declared).every(([key, value]) => contains(fields[key], value));
}

/** Whether a field that phoebe has applied is no longer declared. */
function lacksField(declared: unknown, applied: Fields): boolean {
  const fields = isMapping(declared) ? declared : {};
  return Object.entries(applied)
    .filter(([key]) => key.startsWith("f:"))
    .map(([key, children]) => [fields[key.slice(2)], children] as const)
    .some(([value, children]) => value === undefined || lacksField(value, children));
}

/** Whether a release runs with other values than the declared ones. */
export function hasOtherValues(values: object, revisions: readonly Revision[]): boolean {
  const deployed = revisions.find(isDeployed);
  if (!deployed) return false;
  // Helm drops some keys whose value is null.
  const normalize = (data: object) => JSON.parse(JSON.stringify(data), (_, v) => v ?? undefined);
  return !isDeepStrictEqual(normalize(decodeRevision(deployed).config ?? {}), normalize(values));
}

/**
 * Whether phoebe has written every revision of a release, where the Helm CLI finds it, and with the
 * declared version of the chart. Upgrading a chart is left to Flux.
 */
export function isReleaseCorrectable(
  { namespace, version }: Pick<Release, "namespace" | "version">,
  revisions: readonly Revision[],
): boolean {
  const deployed = revisions.find(isDeployed);
  const running = deployed && decodeRevision(deployed).chart.metadata.version;
  return (
    running?.replace(/^v/, "") === version.replace(/^v/, "") &&
    revisions.every(
      ({ metadata }) => isInstalledByStep(metadata) && metadata.namespace === namespace,
    )
  );
}
