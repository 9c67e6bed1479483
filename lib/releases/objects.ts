/** Objects that Flux will own, which are created but never updated. */

import type { KubernetesObject } from "../config/apps/types.ts";
import { ApiError, RetryableError } from "../util/errors.ts";
import {
  type ApiContext,
  type ApiReader,
  type AppsApi,
  appFieldManager,
  statusOf,
  waitForApi,
} from "./api.ts";

/** The discovery document of one API version. */
export interface ResourceList {
  readonly resources: readonly { name: string; kind: string; namespaced: boolean }[];
}

/** Whether an object is a CRD. */
export const isCrd = ({ kind }: KubernetesObject) => kind === "CustomResourceDefinition";

/** Whether an object exists in any API version: an upgrade may have removed the declared one. */
export async function objectExists(api: ApiReader, object: KubernetesObject): Promise<boolean> {
  const collection =
    (await findCollection(api, object)) ?? (await findCollectionInAnyVersion(api, object));
  if (!collection) return false;
  return (await api.find(`${collection}/${object.metadata.name}`)) !== undefined;
}

/** Creates the absent objects, namespaces and CRDs first. Returns how many it created. */
export async function createIfAbsent(
  context: ApiContext,
  objects: readonly KubernetesObject[],
): Promise<number> {
  const isPrerequisite = (object: KubernetesObject) => isCrd(object) || object.kind === "Namespace";
  let created = 0;
  for (const object of objects.toSorted(
    (a, b) => Number(isPrerequisite(b)) - Number(isPrerequisite(a)),
  )) {
    const what = `${object.kind} ${object.metadata.name}`;
    if (await waitForApi(context, what, () => createObject(context.api, object))) created++;
  }
  return created;
}

async function createObject(api: AppsApi, object: KubernetesObject): Promise<boolean> {
  if (await objectExists(api, object)) return false;
  const collection = await findCollection(api, object);
  if (!collection)
    throw new RetryableError(`the cluster does not serve this kind in ${object.apiVersion}`);

  try {
    // Unlike an apply, a POST cannot overwrite an object that has appeared in the meantime.
    await api.request(`${collection}?fieldManager=${appFieldManager}`, {
      method: "POST",
      body: object,
    });
    return true;
  } catch (error) {
    const status = statusOf(error);
    if (status === 409) return false;
    // Validation errors can quote the values that they reject.
    if (object.kind === "Secret" && status)
      throw new ApiError(status, `the API server answered ${status}. Check the manifest`);
    throw error;
  }
}

/** Returns the API path of an object's collection, unless the cluster does not serve its kind. */
export async function findCollection(
  api: ApiReader,
  { apiVersion, kind, metadata }: KubernetesObject,
) {
  const base = apiVersion.includes("/") ? `/apis/${apiVersion}` : `/api/${apiVersion}`;
  const list = await api.find<ResourceList>(base);
  const resource = list?.resources.find((each) => each.kind === kind && !each.name.includes("/"));
  if (!resource) return undefined;
  const scope = resource.namespaced ? `namespaces/${metadata.namespace}/` : "";
  return `${base}/${scope}${resource.name}`;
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
