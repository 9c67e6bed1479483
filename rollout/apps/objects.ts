/** The `after/` objects of bootstrap releases, which are created but never updated. */
import type { KubernetesObject } from "../../config/apps.ts";
import { UserError } from "../../config/errors.ts";
import { type ApiReader, type AppsApi, type Sleep, statusOf, withRetries } from "./api.ts";

interface ResourceList {
  readonly resources: readonly { name: string; kind: string; namespaced: boolean }[];
}

/** Whether an object is a CRD. */
export const isDefinition = ({ kind }: KubernetesObject) => kind === "CustomResourceDefinition";

/** Whether an object exists in any API version: an upgrade may have removed the declared one. */
export async function objectExists(api: ApiReader, object: KubernetesObject): Promise<boolean> {
  const collection =
    (await findCollection(api, object)) ?? (await findCollectionInAnyVersion(api, object));
  if (!collection) return false;
  return (await api.find(`${collection}/${object.metadata.name}`)) !== undefined;
}

/** Creates the objects that do not exist, CRDs first. Returns how many it created. */
export async function createIfAbsent(
  { api, sleep }: { api: AppsApi; sleep: Sleep },
  objects: readonly KubernetesObject[],
): Promise<number> {
  const ordered = objects.toSorted((a, b) => Number(isDefinition(b)) - Number(isDefinition(a)));
  let created = 0;
  for (const object of ordered) {
    try {
      if (await withRetries(sleep, () => createObject(api, object))) created++;
    } catch (error) {
      throw creationError(object, error as Error);
    }
  }
  return created;
}

async function createObject(api: AppsApi, object: KubernetesObject): Promise<boolean> {
  if (await objectExists(api, object)) return false;
  const collection = await findCollection(api, object);
  if (!collection) throw new Error(`the cluster does not serve this kind in ${object.apiVersion}`);

  try {
    // Unlike an apply, a POST cannot overwrite an object that has appeared in the meantime.
    await api.request(`${collection}?fieldManager=pulumi-phoebe`, { method: "POST", body: object });
    return true;
  } catch (error) {
    if (statusOf(error) === 409) return false;
    throw error;
  }
}

function creationError({ kind, metadata }: KubernetesObject, error: Error): UserError {
  // Validation errors can quote the values that they reject.
  const status = statusOf(error);
  const reason = kind === "Secret" && status ? `the API server answered ${status}` : error.message;
  return new UserError(
    `Cannot create ${kind} ${metadata.name}: ${reason}. ` +
      "Check its manifest in the release's after/ folder, then run pulumi up again.",
  );
}

async function findCollection(api: ApiReader, { apiVersion, kind, metadata }: KubernetesObject) {
  const base = apiVersion.includes("/") ? `/apis/${apiVersion}` : `/api/${apiVersion}`;
  const list = await api.find<ResourceList>(base);
  const resource = list?.resources.find((each) => each.kind === kind && !each.name.includes("/"));
  if (!resource) return undefined;
  return `${base}/${resource.namespaced ? `namespaces/${metadata.namespace}/` : ""}${resource.name}`;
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
