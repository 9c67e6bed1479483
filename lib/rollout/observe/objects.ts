/** Reads the content of a plain Kubernetes object, to tell whether it has changed. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import { findCollection, pathIn } from "../../clients/kubernetes/discovery.ts";
import { parseObjectName } from "../../util/object-names.ts";
import { digestOf } from "../health/workloads.ts";

/** An object as the API server returns it. */
export interface ServedObject {
  readonly metadata: {
    readonly uid?: string;
    readonly labels?: Readonly<Record<string, string>>;
    readonly annotations?: Readonly<Record<string, string>>;
  };
  readonly status?: unknown;
}

/** The annotations that only instruct Pulumi's provider, or count a workload's changes. */
const bookkeeping =
  /^(pulumi\.com\/|deployment\.kubernetes\.io\/revision$|deprecated\.daemonset\.template\.generation$)/;

/**
 * Returns a digest of what an object tells the cluster to do. It includes the UID, without which a
 * reader of the digest could guess a Secret's values.
 */
export function contentDigestOf({ metadata, status: _, ...content }: ServedObject): string {
  const { uid, labels = {}, annotations = {} } = metadata;
  const effective = Object.entries(annotations).filter(([key]) => !bookkeeping.test(key));
  return digestOf([uid, labels, effective, content]);
}

/**
 * Reads an object in its group's preferred version, and returns its `contentDigestOf`. Undefined if
 * the object does not exist.
 *
 * @throws {ClientError} If a request fails.
 */
export async function readContentDigest(
  api: KubernetesClient,
  objectName: string,
): Promise<string | undefined> {
  const { kind, group, ...metadata } = parseObjectName(objectName);
  for (const apiVersion of await listVersions(api, group)) {
    const ref = { apiVersion, kind, metadata };
    const collection = await findCollection(api, ref);
    if (!collection) continue;
    const live = await api.find<ServedObject>(pathIn(collection, ref), { verbatim: true });
    return live?.metadata && contentDigestOf(live);
  }
  return undefined;
}

/** Lists the API versions of a group. The API server puts the preferred version first. */
async function listVersions(api: KubernetesClient, group: string): Promise<string[]> {
  if (!group) return ["v1"];
  const path = `/apis/${encodeURIComponent(group)}`;
  const found = await api.find<{ versions?: { groupVersion: string }[] }>(path);
  return found?.versions?.map(({ groupVersion }) => groupVersion) ?? [];
}
