/**
 * Corrects what phoebe has created for a Flux that has never synced. Time has passed since the plan,
 * so each function checks again that Flux has not taken over.
 */

import { installLabel, listRevisions } from "../../clients/helm/revisions.ts";
import { identityOf, type KubernetesObject } from "../../config/apps/types.ts";
import { RetryableError } from "../../util/errors.ts";
import { type ApiContext, type AppsContext, type BootstrapRelease, waitForApi } from "../api.ts";
import { applyObject, findObject } from "../objects.ts";
import { clearPendingRevisions } from "../releases.ts";
import { retryAnnotation } from "./sync-objects.ts";
import { hasFluxSynced, isCorrectable, isReleaseCorrectable } from "./takeover.ts";

/** Applies an object's file, unless the object has been taken over. Returns whether it did. */
export function correctObject(context: ApiContext, object: KubernetesObject): Promise<boolean> {
  const { api } = context;
  return waitForApi(context, identityOf(object), async () => {
    const { live } = (await findObject(api, object)) ?? {};
    if (!live || !isCorrectable(object, live) || (await hasFluxSynced(api))) return false;
    if (await applyObject(api, object, "kustomize-controller", live.metadata.resourceVersion))
      return true;
    throw new RetryableError("the object has just changed");
  });
}

/** Gives a release its declared values, unless it has been taken over. Returns whether it did. */
export async function correctRelease(
  context: AppsContext,
  release: BootstrapRelease,
): Promise<boolean> {
  const { api, helm } = context;
  const { namespace, chart: declared } = release;
  const chart = await context.fetchChart(declared);
  const newest = await waitForApi(context, "Helm's release history", async () => {
    const revisions = await listRevisions(api, release);
    const isOurs = isReleaseCorrectable({ namespace, version: declared.version }, revisions);
    if (!isOurs || (await hasFluxSynced(api))) return undefined;
    await clearPendingRevisions(api, release);
    return (await listRevisions(api, release))[0];
  });
  if (!newest) return false;
  await helm.upgrade({ ...release, chart, labels: { [installLabel]: String(newest.number + 1) } });
  return true;
}

/**
 * Asks Flux to reconcile objects now. It does not notice a corrected Secret, and would otherwise
 * wait for up to an object's interval.
 */
export async function requestRetry(context: ApiContext, objects: readonly KubernetesObject[]) {
  const annotations = { [retryAnnotation]: new Date(context.clock.now() * 1000).toISOString() };
  for (const object of objects) {
    await waitForApi(context, identityOf(object), async () => {
      const { path } = (await findObject(context.api, object)) ?? {};
      const body = { metadata: { annotations } };
      if (path) await context.api.request(path, { method: "PATCH", body });
    });
  }
}
