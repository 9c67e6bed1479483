/** Objects that Flux will own, which are created if they are absent. */

import { findCollection, pathIn } from "../clients/kubernetes/discovery.ts";
import type { KubernetesObject } from "../config/apps/types.ts";
import { ApiError, RetryableError } from "../util/errors.ts";
import { isMapping } from "../util/values.ts";
import { type ApiContext, type ApiReader, type AppsApi, waitForApi } from "./api.ts";
import { handOverFields, type LiveObject } from "./managed-fields.ts";

/** Whether an object is a CRD. */
export const isCrd = ({ kind }: KubernetesObject) => kind === "CustomResourceDefinition";

/** Whether no CRD defines an object's API version. Some other groups in `k8s.io` come from CRDs. */
export const isBuiltIn = ({ apiVersion }: KubernetesObject) =>
  /^[^.]*$|^(admissionregistration|apiextensions|apiregistration|networking|node|rbac\.authorization|scheduling|storage)\.k8s\.io\//.test(
    apiVersion,
  );

/** Whether an object exists in any API version: an upgrade may have removed the declared one. */
export const objectExists = async (api: ApiReader, object: KubernetesObject) =>
  (await findObject(api, object)) !== undefined;

/** An object as the API server returns it. Its strings may have line breaks. */
export type LiveManifest = KubernetesObject &
  LiveObject & { readonly metadata: { generation?: number; creationTimestamp?: string } };

/** Reads an object in any API version. Returns undefined if it does not exist. */
export async function findObject(api: ApiReader, object: KubernetesObject) {
  const collection =
    (await findCollection(api, object)) ?? (await findCollectionInAnyVersion(api, object));
  if (!collection) return undefined;
  const path = pathIn(collection, object);
  const live = await api.find<LiveManifest>(path, { verbatim: true });
  return live && { path, live };
}

/**
 * Creates the absent objects, namespaces and CRDs first. Returns how many it created.
 *
 * @param manager - The Flux controller that will apply them. They are applied in its name, because
 *   it cannot remove a field that another field manager owns too. It also gets the fields of the
 *   existing objects that Pulumi has managed until now.
 * @see https://kubernetes.io/docs/reference/using-api/server-side-apply/#field-management
 */
export async function createIfAbsent(
  context: ApiContext,
  objects: readonly KubernetesObject[],
  manager: "kustomize-controller" | "helm-controller",
): Promise<number> {
  let created = 0;
  for (const object of objects.toSorted(
    (a, b) => Number(isPrerequisite(b)) - Number(isPrerequisite(a)),
  )) {
    await waitForApi(context, `${object.kind} ${object.metadata.name}`, async () => {
      const existing = await findObject(context.api, object);
      // No object has the version 1, so the apply cannot update one. A creation ignores the version.
      if (!existing) created += Number(await applyObject(context.api, object, manager, "1"));
      // A namespace or a chart's CRD may be declared in `apps/` too, and so stay managed.
      else if (!isPrerequisite(object)) await handOverFields(context.api, existing, manager);
    });
  }
  return created;
}

const isPrerequisite = (object: KubernetesObject) => isCrd(object) || object.kind === "Namespace";

/**
 * Moves a Secret's `stringData` to `data`, as Flux does. A key that is applied as `stringData` has no
 * owner in `data`, so no later apply could remove the key.
 */
export function encodeStringData(object: KubernetesObject): KubernetesObject {
  const { stringData, ...rest } = object;
  if (object.kind !== "Secret" || !isMapping(stringData)) return object;
  // The API server rejects a value that is not a string.
  const encoded = Object.entries(stringData).map(([key, value]) => [
    key,
    typeof value === "string" ? Buffer.from(value).toString("base64") : value,
  ]);
  return { ...rest, data: { ...(object.data as object), ...Object.fromEntries(encoded) } };
}

/** Applies an object. Returns false if it exists with another `resourceVersion`. */
export async function applyObject(
  api: AppsApi,
  object: KubernetesObject,
  manager: string,
  resourceVersion: string,
): Promise<boolean> {
  const collection = await findCollection(api, object);
  if (!collection)
    throw new RetryableError(`the cluster does not serve this kind in ${object.apiVersion}`);

  try {
    await api.request(`${pathIn(collection, object)}?fieldManager=${manager}`, {
      method: "PATCH",
      patchType: "apply-patch+yaml",
      body: { ...encodeStringData(object), metadata: { ...object.metadata, resourceVersion } },
    });
    return true;
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    if (error.status === 409) return false;
    // The API server answers 500 to an unknown field or a wrong type, but a retry cannot help.
    const status = error.message.includes("failed to create typed patch") ? 400 : error.status;
    // Validation errors can quote the values that they reject.
    const hidden = `the API server answered ${error.status}. Check the manifest`;
    throw new ApiError(status, object.kind === "Secret" ? hidden : error.message);
  }
}

async function findCollectionInAnyVersion(api: ApiReader, object: KubernetesObject) {
  const [name] = object.apiVersion.split("/");
  const group = await api.find<{ versions: { groupVersion: string }[] }>(`/apis/${name}`);
  for (const { groupVersion } of group?.versions ?? []) {
    const collection = await findCollection(api, { ...object, apiVersion: groupVersion });
    if (collection) return collection;
  }
  return undefined;
}
