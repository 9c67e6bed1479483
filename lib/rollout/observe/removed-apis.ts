/** Finds the clients that write objects through an API version which Kubernetes is removing. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { RemovedApi } from "../../config/machines/removed-settings.ts";
import { ApiError, RetryableError } from "../../util/errors.ts";
import { attempt } from "../model/wait.ts";

/** How many objects of each kind are read. A tenant can create any number. */
export const maxObjectsPerKind = 500;

/** One client's write of one object. A tenant can choose both texts. */
interface Write {
  /** The object's name, after its namespace if it has one. */
  readonly object: string;
  /** The name that the client has given itself. */
  readonly manager: string;
}

interface Use {
  readonly writes: readonly Write[];
  /** Whether the kind has more objects than were read. */
  readonly isPartial: boolean;
}

/** Who uses a removed API, or why that could not be read. */
export type RemovedApiUse = RemovedApi & (Use | { readonly error: string });

interface MetadataList {
  readonly metadata?: { readonly continue?: string };
  readonly items: readonly { readonly metadata: ObjectMetadata }[] | null;
}

interface ObjectMetadata {
  readonly name: string;
  readonly namespace?: string;
  readonly managedFields?: readonly { readonly manager?: string; readonly apiVersion?: string }[];
}

/**
 * Reads who has written objects through each of these APIs, from the objects' `managedFields`.
 * Clients that only read leave no such trace. A failed request is returned, not thrown.
 *
 * @see https://kubernetes.io/docs/reference/using-api/server-side-apply/#field-management
 */
export function readRemovedApiUses(
  api: KubernetesClient,
  removedApis: readonly RemovedApi[],
): Promise<RemovedApiUse[]> {
  const read = async (removed: RemovedApi) => {
    const use = await attempt(readUse(api, removed));
    return { ...removed, ...(use instanceof RetryableError ? { error: use.message } : use) };
  };
  return Promise.all(removedApis.map(read));
}

async function readUse(api: KubernetesClient, removed: RemovedApi): Promise<Use> {
  const { apiVersion, kind, successor } = removed;
  type Discovery = { resources: { name: string; kind: string }[] };
  const discovery = await api.find<Discovery>(`/apis/${apiVersion}`);
  const resource = discovery?.resources.find(
    (each) => each.kind === kind && !each.name.includes("/"),
  );
  // Alpha and beta APIs are off by default, and no client can use an API that is not served.
  if (!resource) return { writes: [], isPartial: false };

  const listThrough = (version: string) =>
    api.request<MetadataList>(`/apis/${version}/${resource.name}?limit=${maxObjectsPerKind}`, {
      accept: "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
    });
  // Prefer the successor, if it is served yet. The API server counts each request to a deprecated
  // API in a metric, on which users have alerts.
  const { metadata, items } = await listThrough(successor ?? apiVersion).catch((error) => {
    if (error instanceof ApiError && error.status === 404) return listThrough(apiVersion);
    throw error;
  });
  const writes = (items ?? []).flatMap(({ metadata: { namespace, name, managedFields = [] } }) =>
    managedFields
      .filter((entry) => entry.apiVersion === apiVersion)
      .map(({ manager = "" }) => ({ object: namespace ? `${namespace}/${name}` : name, manager })),
  );
  return { writes, isPartial: Boolean(metadata?.continue) };
}
