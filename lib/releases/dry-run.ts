/** Asks the API server what the changes of a Helm upgrade would do. It changes nothing. */

import { isDeepStrictEqual } from "node:util";
import type { KubernetesObject } from "../config/apps/types.ts";
import { attempt, orUnknown } from "../rollout/model/wait.ts";
import { ApiError, RetryableError } from "../util/errors.ts";
import { isMapping } from "../util/values.ts";
import type { AppsApi } from "./api.ts";
import type { Crd } from "./crd-pruning.ts";
import type { ObjectChange } from "./diff.ts";
import { findCollection, findObject, isCrd, type LiveManifest, pathIn } from "./objects.ts";

/** What would become of one change. A `reason` quotes no value of a Secret. */
export type Verdict =
  | { readonly type: "passes" }
  /** The object is already gone, or is annotated so that Helm keeps it. */
  | { readonly type: "not deleted" }
  | { readonly type: "loses data"; readonly what: string }
  | { readonly type: "rejected"; readonly reason: string; readonly isImmutable: boolean }
  | { readonly type: "unknown"; readonly reason: string };

/** Tries one change in a dry run, or finds out what a deletion would destroy. */
export async function judgeChange(api: AppsApi, change: ObjectChange): Promise<Verdict> {
  if (change.type === "deletes") return judgeDeletion(api, change.object);
  const error = await attempt(sendDryRun(api, change));
  if (!error) return { type: "passes" };
  if (!(error instanceof ApiError)) return { type: "unknown", reason: error.message };

  const text =
    change.object.kind === "Secret"
      ? `HTTP ${error.status}`
      : error.message.replace(/^\S+ answers \d+: /, "");
  const reason = error.invalidFields.join("; ") || text;
  if (!isRejection(error)) return { type: "unknown", reason };
  return {
    type: "rejected",
    reason,
    isImmutable: /immutable|may not change|updates to|cannot change/.test(reason),
  };
}

/** Whether an error shows that the real request would fail too. A missing namespace does not. */
const isRejection = (error: unknown) =>
  error instanceof ApiError &&
  [400, 403, 422].includes(error.status) &&
  !/not found|does not support dry run/.test(error.message);

/**
 * Sends a change as a dry run. Helm sends a strategic merge patch, which only Go code can compute.
 * So an update passes if it is valid as a JSON merge patch, or as a replacement. The patch keeps
 * what the server has filled in, such as a claim's volume. The replacement drops defaults that no
 * longer apply, such as `rollingUpdate` after a switch to `Recreate`.
 *
 * @throws {RetryableError} If the change is rejected, or cannot be tried.
 */
async function sendDryRun(api: AppsApi, change: ObjectChange): Promise<void> {
  const { object } = change;
  const collection = await findCollection(api, object);
  if (!collection) throw new RetryableError("the cluster does not have its kind yet");
  const path = pathIn(collection, object);
  const send = async (method: "POST" | "PATCH" | "PUT", to: string, body: unknown) => {
    await api.request(`${to}?dryRun=All`, { method, body });
  };
  const live = await api.find<LiveManifest>(path);
  if (!live) return send("POST", collection, object);

  const patch = "before" in change ? mergePatchOf(change.before, object) : object;
  await send("PATCH", path, patch).catch(async (error) => {
    const metadata = { ...object.metadata, resourceVersion: live.metadata.resourceVersion };
    if (!isRejection(error) || (await attempt(send("PUT", path, { ...object, metadata }))))
      throw error;
  });
}

/** @see https://www.rfc-editor.org/rfc/rfc7386 */
function mergePatchOf(before: unknown, after: unknown): unknown {
  if (!isMapping(before) || !isMapping(after)) return after ?? null;
  const changed = Object.keys({ ...before, ...after }).filter(
    (key) => !isDeepStrictEqual(before[key], after[key]),
  );
  return Object.fromEntries(changed.map((key) => [key, mergePatchOf(before[key], after[key])]));
}

/** What is destroyed together with an object of each kind. */
const contents: Readonly<Record<string, string>> = {
  CustomResourceDefinition: "all its objects",
  PersistentVolumeClaim: "its data",
  Namespace: "everything in it",
};

/** An object that cannot be read counts as one that holds data. */
async function judgeDeletion(api: AppsApi, object: KubernetesObject): Promise<Verdict> {
  const found = await attempt(findObject(api, object));
  const live = found instanceof RetryableError ? undefined : found?.live;
  if (!found || live?.metadata.annotations?.["helm.sh/resource-policy"] === "keep")
    return { type: "not deleted" };
  const what = contents[object.kind];
  const isEmpty =
    live && isCrd(object) && (await hasNoObjects(api, live as KubernetesObject as Crd));
  return what && !isEmpty ? { type: "loses data", what } : { type: "passes" };
}

async function hasNoObjects(api: AppsApi, { spec: { group, names, versions } }: Crd) {
  const version = versions.find(({ served }) => served)?.name;
  const list = await orUnknown(
    api.get<{ items: unknown[] }>(`/apis/${group}/${version}/${names.plural}?limit=1`),
  );
  return list?.items.length === 0;
}
