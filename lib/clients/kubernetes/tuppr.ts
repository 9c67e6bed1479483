/**
 * Reads the objects of tuppr, a controller that also upgrades Talos and Kubernetes.
 *
 * @see https://github.com/home-operations/tuppr
 */

import type { KubernetesClient } from "./client.ts";
import type { Metadata } from "./types.ts";

/** A `TalosUpgrade` or a `KubernetesUpgrade`. */
export interface TupprUpgrade {
  readonly kind: string;
  readonly metadata: Metadata;
  readonly spec?: unknown;
  readonly status?: { readonly phase?: string; readonly completedNodes?: readonly string[] };
}

/** Lists the upgrade objects. Without tuppr, that takes one request. */
export async function listTupprUpgrades(
  api: Pick<KubernetesClient, "find">,
): Promise<TupprUpgrade[]> {
  const group = await api.find<{ preferredVersion: { groupVersion: string } }>(
    "/apis/tuppr.home-operations.com",
  );
  if (!group) return [];
  const lists = ["TalosUpgrade", "KubernetesUpgrade"].map(async (kind) => {
    const path = `/apis/${group.preferredVersion.groupVersion}/${kind.toLowerCase()}s`;
    // The expression of a health check may have several lines.
    const list = await api.find<{ items: TupprUpgrade[] }>(path, { verbatim: true });
    return (list?.items ?? []).map((item) => ({ ...item, kind }));
  });
  return (await Promise.all(lists)).flat();
}
