/** Edits of `metadata.managedFields`, which says who owns each field of an object. */
import { RetryableError } from "../util/errors.ts";
import { type AppsApi, appFieldManager, statusOf } from "./api.ts";

/** A set of fields in Kubernetes' `FieldsV1` format. */
export interface Fields {
  readonly [key: string]: Fields;
}

interface Entry {
  readonly manager: string;
  readonly operation?: "Apply" | "Update";
  readonly subresource?: string;
  readonly time?: string;
  readonly fieldsV1?: Fields;
}

/** The part of an object that says who owns its fields. It is written back, so read it `verbatim`. */
export interface LiveObject {
  readonly metadata: { readonly resourceVersion: string; readonly managedFields?: Entry[] };
}

interface Located {
  readonly path: string;
  readonly live: LiveObject;
}

/**
 * Replaces an object's field managers.
 *
 * @throws {RetryableError} If the object has changed since it was read.
 */
export async function setFieldManagers(
  api: AppsApi,
  { path, live }: Located,
  managedFields: readonly Entry[],
): Promise<void> {
  const body = { metadata: { resourceVersion: live.metadata.resourceVersion, managedFields } };
  await api
    .request(path, { method: "PATCH", patchType: "merge-patch+json", body })
    .catch((error) => {
      throw statusOf(error) === 409 ? new RetryableError("the object has just changed") : error;
    });
}

/** Gives the fields that Pulumi has applied, if any, to another manager. No value changes. */
export async function handOverFields(api: AppsApi, object: Located, manager: string) {
  const entries = object.live.metadata?.managedFields ?? [];
  const appliedBy = (name: string) =>
    entries.find(
      (each) => each.manager === name && each.operation === "Apply" && !each.subresource,
    );
  const [ours, theirs] = [appliedBy(appFieldManager), appliedBy(manager)];
  if (!ours) return;
  await setFieldManagers(api, object, [
    ...entries.filter((entry) => entry !== ours && entry !== theirs),
    { ...ours, manager, fieldsV1: unite(ours.fieldsV1, theirs?.fieldsV1) },
  ]);
}

function unite(a: Fields = {}, b: Fields = {}): Fields {
  return Object.fromEntries(Object.keys({ ...a, ...b }).map((key) => [key, unite(a[key], b[key])]));
}
