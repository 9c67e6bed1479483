/**
 * Before an update, Pulumi's Kubernetes provider takes over the fields of certain field managers,
 * and so deletes those that the manifest lacks. Its preview does not show that.
 *
 * @see `fixCSAFieldManagers` in https://github.com/pulumi/pulumi-kubernetes/blob/master/provider/pkg/await/await.go
 */

import { findCollection, pathIn } from "../clients/kubernetes/discovery.ts";
import { identityOf, type KubernetesObject } from "../config/apps/types.ts";
import { RetryableError } from "../util/errors.ts";
import { type ApiContext, waitForApi } from "./api.ts";
import { type Fields, type LiveObject, setFieldManagers } from "./managed-fields.ts";

const takenOver = /^(kubectl|before-first-apply|pulumi-(resource-)?kubernetes)/;

/**
 * Renames the field managers that the provider would take over. They give up the fields that
 * `ownManager` also has, so that removing one of those from the manifest still deletes it.
 */
export function keepUndeclaredFields(
  context: ApiContext,
  object: KubernetesObject,
  ownManager: string | undefined,
): Promise<void> {
  return waitForApi(context, `the field managers of ${identityOf(object)}`, async () => {
    const collection = await findCollection(context.api, object);
    if (!collection) throw new RetryableError(`the cluster does not serve ${object.apiVersion}`);
    const path = pathIn(collection, object);
    const live = await context.api.find<LiveObject>(path, { verbatim: true });
    const { managedFields: entries = [], resourceVersion } = live?.metadata ?? {};
    const own = entries.find(({ manager }) => manager === ownManager);
    const atRisk = entries.filter(
      (entry) => entry !== own && !entry.subresource && takenOver.test(entry.manager),
    );
    if (!live || atRisk.length === 0) return;

    const managedFields = entries.map((entry) => {
      if (!atRisk.includes(entry)) return entry;
      // Names must be unique, and kubectl may have written to the object again.
      const manager = `kept-${resourceVersion}-${entry.manager}`;
      return { ...entry, manager, fieldsV1: subtract(entry.fieldsV1, own?.fieldsV1) };
    });
    await setFieldManagers(context.api, { path, live }, managedFields);
  });
}

function subtract(fields: Fields = {}, removed: Fields = {}): Fields {
  const entries = Object.entries(fields).flatMap(([key, children]) => {
    if (!removed[key]) return [[key, children]];
    const rest = subtract(children, removed[key]);
    return Object.keys(rest).length > 0 ? [[key, rest]] : [];
  });
  return Object.fromEntries(entries);
}
