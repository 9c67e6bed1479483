/** Finds out whether the objects that Pulumi keeps up to date differ from their files. */

import pMap from "p-map";
import { findCollection, pathIn } from "../clients/kubernetes/discovery.ts";
import {
  type Apps,
  identityOf,
  type KubernetesObject,
  releaseKeyOf,
} from "../config/apps/types.ts";
import { orUnknown } from "../rollout/model/wait.ts";
import { contentDigestOf, type ServedObject } from "../rollout/observe/objects.ts";
import type { EditedObject } from "../rollout/plan/sources.ts";
import { isWorkloadName } from "../util/object-names.ts";
import { valueAt } from "../util/values.ts";
import { type AppsApi, appFieldManager } from "./api.ts";
import { replacesPods } from "./diff.ts";
import { objectsAfterRelease, prerequisitesOf } from "./observe.ts";

/**
 * Whether applying an object could affect anything that runs, according to a dry run. That is not
 * the case if the object already is as declared, or is a new Namespace, which is empty.
 *
 * @throws {ClientError} If a request fails, or the API server rejects the object.
 */
export async function hasEffect(api: AppsApi, object: KubernetesObject): Promise<boolean> {
  const result = await dryRun(api, object);
  if (!result) return object.apiVersion !== "v1" || object.kind !== "Namespace";
  return contentDigestOf(result.applied) !== contentDigestOf(result.live);
}

/**
 * Returns an object as it is, and as Pulumi would leave it. Undefined if it does not exist.
 *
 * @throws {ClientError} If a request fails, or the API server rejects the object.
 */
export async function dryRun(api: AppsApi, object: KubernetesObject) {
  const collection = await findCollection(api, object);
  const path = collection && pathIn(collection, object);
  const live = path && (await api.find<ServedObject>(path, { verbatim: true }));
  if (!live) return undefined;

  const manager = object.metadata.annotations?.["pulumi.com/patchFieldManager"] ?? appFieldManager;
  const query = `dryRun=All&force=true&fieldManager=${encodeURIComponent(manager)}`;
  const applied = await api.request<ServedObject>(`${path}?${query}`, {
    method: "PATCH",
    patchType: "apply-patch+yaml",
    body: object,
    verbatim: true,
  });
  return { live, applied };
}

/** Lists the objects that Pulumi keeps up to date, each with the release that it follows. */
export function listManagedObjects(stack: Pick<Apps, "releases" | "manifests" | "namespaces">) {
  const first = [...namespacesOf(stack), ...prerequisitesOf(stack).managed];
  const managed = stack.releases.filter(({ lifecycle }) => lifecycle === "managed");
  return [
    ...first.map((object) => ({ object, release: undefined })),
    ...managed
      .map(releaseKeyOf)
      .flatMap((release) =>
        objectsAfterRelease(stack, release).map((object) => ({ object, release })),
      ),
  ];
}

/** Lists the managed objects that are known to be new or edited. It changes nothing. */
export async function findEditedObjects(
  api: AppsApi,
  stack: Pick<Apps, "releases" | "manifests" | "namespaces">,
): Promise<EditedObject[]> {
  const declared = listManagedObjects(stack);
  const isEdited = await pMap(declared, ({ object }) => orUnknown(hasEffect(api, object)), {
    concurrency: 8,
  });
  return declared
    .filter((_, index) => isEdited[index])
    .map(({ object, release }) => ({ name: identityOf(object), release }));
}

/**
 * Whether applying an object replaces the pods of a workload, according to a dry run.
 *
 * @throws {ClientError} If a request fails, or the API server rejects the object.
 */
export async function restartsPods(api: AppsApi, object: KubernetesObject): Promise<boolean> {
  const result = isWorkloadName(identityOf(object)) && (await dryRun(api, object));
  if (!result) return false;
  const withSpecOf = (served: ServedObject) => ({ ...object, spec: valueAt(served, "spec") });
  return replacesPods(withSpecOf(result.live), withSpecOf(result.applied));
}

/** Names the managed workloads whose pods the run replaces, or may replace. It changes nothing. */
export async function findRestartedObjects(
  api: AppsApi,
  stack: Pick<Apps, "releases" | "manifests" | "namespaces">,
): Promise<string[]> {
  const objects = listManagedObjects(stack).map(({ object }) => object);
  const restarts = await pMap(objects, (object) => orUnknown(restartsPods(api, object)), {
    concurrency: 8,
  });
  return objects.filter((_, index) => restarts[index] !== false).map(identityOf);
}

/** Returns the declared namespaces as objects. */
export const namespacesOf = ({ namespaces }: Pick<Apps, "namespaces">): KubernetesObject[] =>
  namespaces.map((metadata) => ({ apiVersion: "v1", kind: "Namespace", metadata }));
