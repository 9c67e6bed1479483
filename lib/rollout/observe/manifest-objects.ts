/** The requests for one object of Talos's manifests. Its dry run and its update are the same request. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import { findCollection, pathIn } from "../../clients/kubernetes/discovery.ts";
import type { Metadata } from "../../clients/kubernetes/types.ts";
import type { ManifestObject } from "../../clients/talos/api.ts";
import { ApiError, failedAs } from "../../util/errors.ts";
import { deployerOf } from "./kubernetes-upgrade.ts";

export const namespaceOf = ({ metadata }: ManifestObject) => metadata.namespace ?? "default";

/** Returns an object's API path. Undefined if the cluster does not serve its kind. */
export async function findManifestPath(
  api: Pick<KubernetesClient, "find">,
  object: ManifestObject,
): Promise<string | undefined> {
  const metadata = { ...object.metadata, namespace: namespaceOf(object) };
  const collection = await findCollection(api, { ...object, metadata });
  return collection && pathIn(collection, object);
}

/** Returns the field manager of another tool that deploys the object at this path, if any. */
export async function findDeployer(
  api: KubernetesClient,
  path: string,
): Promise<string | undefined> {
  const live = await api.find<{ metadata?: Metadata }>(path);
  return deployerOf(live?.metadata);
}

/**
 * Applies an object on the server's side, as Talos's field manager.
 *
 * @returns The API server's error if it rejects the object itself, so that a retry cannot help.
 * @throws {ClientError} For any other failure, such as a missing namespace.
 */
export async function sendManifest(
  api: KubernetesClient,
  path: string,
  object: ManifestObject,
  mode: "update" | "dry run",
): Promise<ApiError | undefined> {
  const annotations = {
    ...object.metadata.annotations,
    "config.k8s.io/owning-inventory": "talos-bootstrap-manifests-inventory",
  };
  const body = { ...object, metadata: { ...object.metadata, annotations } };
  const url = `${path}?fieldManager=talos&force=true${mode === "dry run" ? "&dryRun=All" : ""}`;
  try {
    await api.request(url, { method: "PATCH", patchType: "apply-patch+yaml", body });
    return undefined;
  } catch (error) {
    if (!(error instanceof ApiError) || [401, 404, 409].includes(error.status)) throw error;
    // The API server answers 500 to an unknown field or a wrong type.
    if (failedAs(error, "rejected") || error.reason.includes("failed to create typed patch"))
      return error;
    throw error;
  }
}
