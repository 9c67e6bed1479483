/**
 * Makes the API server write stored objects again, which encrypts them with its current key. An
 * empty patch is enough: the server skips an unchanged object unless another key has encrypted it.
 * Only metadata is requested, so that no Secret's data leaves the cluster.
 *
 * @see https://kubernetes.io/docs/tasks/administer-cluster/encrypt-data/#rotating-a-decryption-key
 */

import pMap from "p-map";
import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { Metadata } from "../../clients/kubernetes/types.ts";
import { ApiError } from "../../util/errors.ts";
import { listItems } from "../observe/kubernetes.ts";

/** A resource at one API version, such as `secrets` below `/api/v1`. */
interface Collection {
  readonly base: string;
  readonly plural: string;
}

/** What the rewriting has done so far. A repeated attempt leaves out the finished objects. */
export interface Rewriting {
  /** The API paths of the objects that have the current key. */
  readonly finished: Set<string>;
  /** How many of the finished objects had another key. */
  changed: number;
}

const asMetadata = (kind: string) => `application/json;as=${kind};g=meta.k8s.io;v=v1`;

/**
 * Rewrites all objects of a resource.
 *
 * @param resource - As in an `EncryptionConfiguration`, such as `secrets`, `*.apps` or `*.*`.
 * @returns A sentence for each object whose update the API server has rejected.
 * @throws {RetryableError} If any other request fails.
 */
export async function rewriteResource(
  api: KubernetesClient,
  resource: string,
  progress: Rewriting,
): Promise<string[]> {
  const rejections: string[] = [];
  for (const collection of await findCollections(api, resource)) {
    for await (const page of listPages(api, collection)) {
      const rewrite = (metadata: Metadata) => rewriteObject(api, collection, metadata, progress);
      rejections.push(...(await pMap(page, rewrite, { concurrency: 8 })).flat());
    }
  }
  return rejections;
}

/** Resolves a resource's name or wildcard. An aggregated API keeps its objects elsewhere. */
async function findCollections(api: KubernetesClient, resource: string): Promise<Collection[]> {
  if (!resource.includes(".")) return [{ base: "/api/v1", plural: resource }];
  const [name, ...parts] = resource.split(".");
  type ApiService = { spec: { group?: string; version: string; service?: object } };
  type ApiResources = { resources: { name: string; verbs: string[] }[] };
  const services = await listItems<ApiService>(api, "/apis/apiregistration.k8s.io/v1/apiservices");
  // Keyed by name, because all versions of a resource show the same objects.
  const found = new Map<string, Collection>();
  for (const { spec } of services) {
    const { group = "", version, service } = spec;
    if (service || !["*", group].includes(parts.join("."))) continue;
    const base = group ? `/apis/${group}/${version}` : `/api/${version}`;
    for (const { name: plural, verbs } of (await api.get<ApiResources>(base)).resources) {
      if (["*", plural].includes(name ?? "") && verbs.includes("list") && verbs.includes("patch"))
        found.set(`${plural}.${group}`, { base, plural });
    }
  }
  // These are the same objects as the core group's events, with stricter rules for updates.
  found.delete("events.events.k8s.io");
  return [...found.values()];
}

async function* listPages(api: KubernetesClient, { base, plural }: Collection) {
  type Page = { items?: { metadata: Metadata }[] | null; metadata?: { continue?: string } };
  const options = { accept: asMetadata("PartialObjectMetadataList"), timeout: 60_000 };
  let token = "";
  do {
    const path = `${base}/${plural}?limit=500&continue=${encodeURIComponent(token)}`;
    const page = await api.request<Page>(path, options).catch((error): Page => {
      // A config may name a resource that the cluster does not have.
      if (error instanceof ApiError && error.status === 404) return {};
      throw error;
    });
    yield (page.items ?? []).map(({ metadata }) => metadata);
    token = page.metadata?.continue ?? "";
  } while (token);
}

async function rewriteObject(
  api: KubernetesClient,
  { base, plural }: Collection,
  { namespace, name, resourceVersion }: Metadata,
  progress: Rewriting,
): Promise<string[]> {
  const scope = namespace ? `namespaces/${namespace}/` : "";
  const path = `${base}/${scope}${plural}/${encodeURIComponent(name)}`;
  if (progress.finished.has(path)) return [];
  try {
    const accept = asMetadata("PartialObjectMetadata");
    const options = { method: "PATCH", body: {}, accept, timeout: 30_000 } as const;
    const { metadata } = await api.request<{ metadata: Metadata }>(path, options);
    if (metadata.resourceVersion !== resourceVersion) progress.changed++;
  } catch (error) {
    if (!(error instanceof ApiError) || ![400, 403, 404, 422].includes(error.status)) throw error;
    // The reason for an invalid object may quote its values. An object that is gone needs no key.
    const reason = error.invalidFields.join("; ") || error.reason;
    const object = [plural, namespace, name].filter(Boolean).join("/");
    if (error.status !== 404) return [`the API server rejects an update of ${object}: ${reason}`];
  }
  progress.finished.add(path);
  return [];
}
