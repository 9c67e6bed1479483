/** Validates Kubernetes objects, and fills in the secrets that they refer to. */

import { ConfigError } from "../../util/config-error.ts";
import { UserError } from "../../util/errors.ts";
import { matchesAny } from "../../util/strings.ts";
import { isMapping } from "../../util/values.ts";
import { isReference, type SecretsByReference } from "../secrets/references.ts";
import { fieldAt, fieldError, type SourceDocument, stringAt } from "./documents.ts";
import { findPulumiSyntax } from "./pulumi-syntax.ts";
import { assertNoPlaceholders } from "./secret-placeholders.ts";
import type { KubernetesObject, Manifests } from "./types.ts";

/**
 * Matches Kubernetes's own API groups, but not those of add-ons with similar names, such as
 * gateway.networking.k8s.io and cluster.x-k8s.io.
 */
const builtInApiVersions = [
  /^v\d/,
  /^(apps|autoscaling|batch|policy)\/v\d/,
  /^((flowcontrol|internal)\.apiserver|rbac\.authorization|[a-z]+)\.k8s\.io\/v\d/,
];

const clusterScopedKinds = [
  /^(APIService|CSIDriver|CSINode|CertificateSigningRequest|CustomResourceDefinition)$/,
  /^(DeviceTaintRule|FlowSchema|IPAddress|Namespace|Node|PersistentVolume)$/,
  /^(PriorityLevelConfiguration|ResourceSlice|ServiceCIDR|VolumeAttachment)$/,
  /^Cluster/,
  /(AdmissionPolicy|AdmissionPolicyBinding|WebhookConfiguration|[a-z]Class)$/,
];

/**
 * Validates an object and sets its namespace. A custom resource always gets a namespace, because
 * its scope is unknown here. The API server ignores it if the kind is cluster-scoped.
 */
export function toObject(document: SourceDocument, defaultNamespace: string): KubernetesObject {
  const { content } = document;
  if (isKustomization(content)) {
    const detail = "is a kustomization, not a manifest. Save it as kustomization.yaml";
    throw new ConfigError(document.file, [{ path: `line ${document.line}`, detail }]);
  }
  if (!/^([a-z0-9.-]+\/)?v\d[a-z0-9-]*$/.test(stringAt(content, "apiVersion") ?? ""))
    throw fieldError(document, "apiVersion", "expected a version such as v1 or apps/v1");
  for (const field of ["kind", "metadata.name"]) {
    if (!stringAt(content, field)) throw fieldError(document, field, "is required");
  }

  const { sops: _, ...object } = content as KubernetesObject;
  // The provider also has types such as `ConfigMapPatch`, which changes an object of another owner.
  const isBuiltIn = matchesAny(builtInApiVersions, object.apiVersion.replace(/^core\//, ""));
  if (
    !/^[A-Za-z][A-Za-z0-9-]*$/.test(object.kind) ||
    (isBuiltIn && /(Patch|List)$/.test(object.kind))
  )
    throw fieldError(document, "kind", "expected the kind of a Kubernetes object");
  const [problem] = findPulumiSyntax(object);
  if (problem) throw fieldError(document, problem.path, problem.detail);
  assertReferencesAreInSecret(document, object);
  assertNoPlaceholders(document);
  const { namespace = defaultNamespace, ...metadata } = object.metadata;
  for (const [key, value] of Object.entries({ name: metadata.name, namespace })) {
    // As the API server's rule for every kind. Such a name would lead to another API path.
    if (/[/%]|^\.\.?$/.test(value))
      throw fieldError(document, `metadata.${key}`, 'cannot contain "/" or "%", or be "." or ".."');
  }
  const isClusterScoped = isBuiltIn && matchesAny(clusterScopedKinds, object.kind);
  return { ...object, metadata: isClusterScoped ? metadata : { namespace, ...metadata } };
}

/** Whether a document is meant for kustomize, which needs no `apiVersion`. */
function isKustomization(content: unknown): boolean {
  const apiVersion = stringAt(content, "apiVersion");
  if (apiVersion) return apiVersion.startsWith("kustomize.config.k8s.io/");
  return Array.isArray(fieldAt(content, "resources"));
}

function assertReferencesAreInSecret(document: SourceDocument, object: KubernetesObject): void {
  const visible = object.kind === "Secret" ? { ...object, data: {}, stringData: {} } : object;
  const [, reference] = /"((?:ref\+)?op:\/\/|ENC\[AES256_GCM)/.exec(JSON.stringify(visible)) ?? [];
  if (reference)
    throw fieldError(document, reference, "is resolved only in data and stringData of a Secret");

  // A secretGenerator encodes its input, which would hide the reference.
  const data = object.kind === "Secret" && isMapping(object.data) ? Object.values(object.data) : [];
  const decoded = data.map((value) => Buffer.from(String(value), "base64").toString());
  if (decoded.some((value) => /^(ref\+)?op:\/\/|ENC\[AES256_GCM,/.test(value)))
    throw fieldError(document, "data", "has an encoded reference; write a Secret with stringData");
}

/** Replaces the `op://` and SOPS references in Secrets with their values. */
export function fillManifests(
  manifests: readonly Manifests[],
  values: SecretsByReference,
): Manifests[] {
  return manifests.map((group) => ({
    ...group,
    objects: group.objects.map((object) => fillObject(object, values)),
  }));
}

function fillObject(object: KubernetesObject, values: SecretsByReference): KubernetesObject {
  const filled = { ...object };
  for (const field of ["data", "stringData"] as const) {
    const entries = object[field];
    if (!isMapping(entries)) continue;
    const resolved = Object.entries(entries).map(([key, value]) => {
      const where = `${field}.${key} of the Secret ${object.metadata.name}`;
      return [key, isReference(value) ? resolveReference(value, values, field, where) : value];
    });
    filled[field] = Object.fromEntries(resolved);
  }
  return filled;
}

function resolveReference(
  written: string,
  values: SecretsByReference,
  field: string,
  where: string,
): string {
  const reference = written.trimEnd();
  const value = values.get(reference);
  if (value === undefined)
    throw new UserError(`${where} comes from a patch or a URL. Move it to a local resource file.`);
  if (field === "data" && !/^[A-Za-z0-9+/=\r\n]*$/.test(value))
    throw new UserError(`${where} is not base64. Move it to stringData.`);
  // Like `op inject`, keep the newline that ends a `|` block.
  return value + written.slice(reference.length);
}
