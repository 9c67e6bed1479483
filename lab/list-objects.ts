/** Lists everything in a lab's cluster. */
import pMap from "p-map";
import type { KubernetesClient } from "../lib/clients/kubernetes/client.ts";
import type { Metadata } from "../lib/clients/kubernetes/types.ts";

type Api = Pick<KubernetesClient, "get" | "request">;

/** An object's metadata, with its kind and the API path of its collection. */
interface ListedObject {
  readonly path: string;
  readonly kind: string;
  readonly metadata: Metadata;
}

/**
 * Returns the metadata of every object that can be listed. It skips API groups that are
 * unavailable, and throws if a resource of an available group fails to list.
 */
export async function listAllObjects(api: Api): Promise<ListedObject[]> {
  type Groups = { groups: { preferredVersion: { groupVersion: string } }[] };
  const { groups } = await api.get<Groups>("/apis");
  const paths = groups.map(({ preferredVersion }) => `/apis/${preferredVersion.groupVersion}`);
  const lists = await pMap(["/api/v1", ...paths], (path) => listGroup(api, path), {
    concurrency: 4,
  });
  return lists.flat();
}

async function listGroup(api: Api, groupPath: string): Promise<ListedObject[]> {
  type Discovery = { resources: { name: string; kind: string; verbs: string[] }[] };
  type List = { items: { metadata: Metadata }[] | null };
  const accept = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";

  const { resources } = await api.get<Discovery>(groupPath).catch(() => ({ resources: [] }));
  const lists = resources
    .filter(({ name, verbs }) => verbs.includes("list") && !name.includes("/"))
    .map(async ({ name, kind }) => {
      const path = `${groupPath}/${name}`;
      const { items } = await api.request<List>(path, { accept, timeout: 60_000 });
      return (items ?? []).map(({ metadata }) => ({ path, kind, metadata }));
    });
  return (await Promise.all(lists)).flat();
}
