/** Keeps the storage systems of a copied cluster from blocking a rehearsal. */
import { waitFor } from "../../lib/rollout/model/wait.ts";
import { listItems } from "../../lib/rollout/observe/kubernetes.ts";
import { findStorageSystems } from "../../lib/rollout/observe/storage/checks.ts";
import type { StorageObject } from "../../lib/storage/objects.ts";
import type { LabConnection } from "../connect.ts";

/**
 * Deletes the objects in which storage systems report their health, such as Longhorn's volumes. No
 * storage system runs in a lab, so a rollout would wait in vain for their statuses to change.
 */
export function removeStorageObjects({ api, context }: LabConnection): Promise<void> {
  return waitFor(context, "the API server", async () => {
    for (const { group, version, healthFrom } of await findStorageSystems(api)) {
      const prefix = `/apis/${group}/${version}`;
      for (const { metadata } of await listItems<StorageObject>(api, `${prefix}/${healthFrom}`)) {
        const path = `${prefix}/namespaces/${metadata.namespace}/${healthFrom}/${metadata.name}`;
        await api.request(path, { method: "PATCH", body: { metadata: { finalizers: null } } });
        // Keep the workloads that the object owns, or the rollout would see them disappear.
        await api.request(`${path}?propagationPolicy=Orphan`, { method: "DELETE" });
      }
    }
  });
}
