/**
 * Finds out whether a Helm upgrade destroys data. Any controller may delete volumes together with
 * its object, so only the kinds that are listed here count as harmless.
 */

import { fieldAt } from "../config/apps/documents.ts";
import type { KubernetesObject } from "../config/apps/types.ts";
import { attempt, orUnknown } from "../rollout/model/wait.ts";
import { RetryableError } from "../util/errors.ts";
import type { ApiReader } from "./api.ts";
import type { Crd } from "./crd-pruning.ts";
import type { ObjectChange } from "./diff.ts";
import { findObject, isBuiltIn, isCrd, type LiveManifest } from "./objects.ts";

/** What would become of the data behind an object. */
export type DeletionVerdict =
  | { readonly type: "passes" }
  /** The object is already gone, or is annotated so that Helm keeps it. */
  | { readonly type: "not deleted" }
  | { readonly type: "loses data"; readonly what: string };

/** The custom resources that only configure something, matched as `<group>/<kind>`. */
const configurationKinds = [
  /^(gateway\.networking|policy\.networking|flowcontrol\.apiserver|resource|autoscaling)\.k8s\.io\//,
  /^snapshot\.storage\.k8s\.io\/VolumeSnapshotClass$/,
  /^(cilium\.io|metallb\.io|k8s\.cni\.cncf\.io|externaldns\.k8s\.io)\//,
  /^(traefik\.io|traefik\.containo\.us|gateway\.envoyproxy\.io|\w+\.istio\.io)\//,
  /^((acme\.|trust\.)?cert-manager\.io|monitoring\.coreos\.com|keda\.sh)\//,
  /^operator\.victoriametrics\.com\/VM(\w+Scrape|Rule|Probe)$/,
  /^external-secrets\.io\/(Cluster)?(ExternalSecret|SecretStore)$/,
  /^(source|notification|image)\.toolkit\.fluxcd\.io\//,
  /^postgresql\.cnpg\.io\/Pooler$/,
];

/** What is destroyed together with an object of these built-in kinds. */
const contents: Readonly<Record<string, string>> = {
  CustomResourceDefinition: "all its objects",
  PersistentVolumeClaim: "its data",
  Namespace: "everything in it",
};

const retentionPolicy = "spec.persistentVolumeClaimRetentionPolicy";

/** Says what the deletion of an object may destroy. Undefined if it is known to be harmless. */
function contentOf(object: KubernetesObject): string | undefined {
  const { apiVersion, kind } = object;
  // Prometheus's operator passes this field on to its StatefulSets.
  if (fieldAt(object, `${retentionPolicy}.whenDeleted`) === "Delete") return "its volumes";
  if (isBuiltIn(object)) {
    const reclaimPolicy = fieldAt(object, "spec.persistentVolumeReclaimPolicy") ?? "Retain";
    return reclaimPolicy === "Retain" ? contents[kind] : "its data";
  }
  const type = `${apiVersion.split("/")[0]}/${kind}`;
  if (type === "kustomize.toolkit.fluxcd.io/Kustomization")
    return prunesOnDeletion(object) ? "everything that it has applied" : undefined;
  const isConfiguration = configurationKinds.some((pattern) => pattern.test(type));
  return isConfiguration ? undefined : "any data that its controller deletes with it";
}

/** @see https://fluxcd.io/flux/components/kustomize/kustomizations/#deletion-policy */
function prunesOnDeletion(kustomization: KubernetesObject): boolean {
  const policy = fieldAt(kustomization, "spec.deletionPolicy") ?? "MirrorPrune";
  if (policy === "MirrorPrune") return fieldAt(kustomization, "spec.prune") !== false;
  return policy !== "Orphan";
}

/**
 * Judges the deletion of an object by its live state, which someone may have edited. An object that
 * cannot be read counts as one that holds data.
 */
export async function judgeDeletion(
  api: ApiReader,
  object: KubernetesObject,
): Promise<DeletionVerdict> {
  const verdict = await attempt(readDeletion(api, object));
  if (!(verdict instanceof RetryableError)) return verdict;
  const what = contentOf(object) ?? `any data that depends on it (${verdict.message})`;
  return { type: "loses data", what };
}

async function readDeletion(api: ApiReader, object: KubernetesObject): Promise<DeletionVerdict> {
  const { live } = (await findObject(api, object)) ?? {};
  if (!live || live.metadata.annotations?.["helm.sh/resource-policy"] === "keep")
    return { type: "not deleted" };
  if (isCrd(live) && (await hasNoObjects(api, live as KubernetesObject as Crd)))
    return { type: "passes" };
  const what = contentOf(live) ?? ((await ownsClaims(api, live)) ? "its volumes" : undefined);
  return what ? { type: "loses data", what } : { type: "passes" };
}

async function hasNoObjects(api: ApiReader, { spec: { group, names, versions } }: Crd) {
  const version = versions.find(({ served }) => served)?.name;
  const list = await api.get<{ items: unknown[] }>(
    `/apis/${group}/${version}/${names.plural}?limit=1`,
  );
  return list.items.length === 0;
}

/** Whether Kubernetes's garbage collector deletes a PersistentVolumeClaim with an object. */
async function ownsClaims(api: ApiReader, live: LiveManifest): Promise<boolean> {
  type Owned = { metadata: { ownerReferences?: { uid: string }[] } };
  const { namespace } = live.metadata;
  const scope = namespace ? `namespaces/${encodeURIComponent(namespace)}/` : "";
  const claims = await api.find<{ items: Owned[] }>(`/api/v1/${scope}persistentvolumeclaims`);
  return (claims?.items ?? []).some(({ metadata }) =>
    metadata.ownerReferences?.some(({ uid }) => uid === fieldAt(live, "metadata.uid")),
  );
}

/**
 * Finds the loss if an object gets fewer replicas, and deletes the claims of those that go.
 * Undefined if it keeps all its claims.
 */
export async function findScaleDownLoss(
  api: ApiReader,
  change: ObjectChange,
): Promise<DeletionVerdict | undefined> {
  const { object } = change;
  const hadReplicas = "before" in change && fieldAt(change.before, "spec.replicas") !== undefined;
  // If a chart drops the field, as for an autoscaler, Helm removes it, and it defaults to 1.
  const replicas = fieldAt(object, "spec.replicas") ?? (hadReplicas ? 1 : undefined);
  if (fieldAt(object, `${retentionPolicy}.whenScaled`) !== "Delete") return undefined;
  const readReplicas = async () => {
    const { live } = (await findObject(api, object)) ?? {};
    return Number(fieldAt(live, "spec.replicas") ?? 0);
  };
  const running = (await orUnknown(readReplicas())) ?? Infinity;
  return typeof replicas === "number" && replicas < running
    ? { type: "loses data", what: "the volumes of the replicas that go" }
    : undefined;
}
