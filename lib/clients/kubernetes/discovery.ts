/** Finds where the API server keeps an object of any kind. */

import type { KubernetesClient } from "./client.ts";

/** What identifies an object. */
interface ObjectRef {
  readonly apiVersion: string;
  readonly kind: string;
  readonly metadata: { readonly name: string; readonly namespace?: string };
}

/** The discovery document of one API version. */
export interface ResourceList {
  readonly resources: readonly { name: string; kind: string; namespaced: boolean }[];
}

/** Returns an object's API path. The name of a Role, for example, can contain "?" and "#". */
export const pathIn = (collection: string, { metadata }: ObjectRef) =>
  `${collection}/${encodeURIComponent(metadata.name)}`;

/** Returns the API path of an object's collection, unless the cluster does not serve its kind. */
export async function findCollection(
  api: Pick<KubernetesClient, "find">,
  { apiVersion, kind, metadata }: ObjectRef,
) {
  // A pull request's chart must not be able to choose the path.
  if (!/^(\w[\w.-]*\/)?\w+$/.test(apiVersion)) return undefined;
  const base = apiVersion.includes("/") ? `/apis/${apiVersion}` : `/api/${apiVersion}`;
  const list = await api.find<ResourceList>(base);
  const resource = list?.resources.find((each) => each.kind === kind && !each.name.includes("/"));
  if (!resource) return undefined;
  const scope = resource.namespaced
    ? `namespaces/${encodeURIComponent(String(metadata.namespace))}/`
    : "";
  return `${base}/${scope}${resource.name}`;
}
