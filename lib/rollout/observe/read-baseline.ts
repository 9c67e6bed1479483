/** Reads the baseline (model/baseline.ts) from its ConfigMap. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { ConfigMap } from "../../clients/kubernetes/types.ts";
import { fromStoredOrReport } from "../../util/stored.ts";
import { type Baseline, baselineFormat } from "../model/baseline.ts";

export interface StoredBaseline extends Baseline {
  readonly resourceVersion: string;
}

/** Where the baseline is kept. Only the cluster's administrators can write to that namespace. */
export const baselineConfigMap = {
  collection: "/api/v1/namespaces/kube-system/configmaps",
  name: "phoebe-baseline",
  key: "baseline.json",
  /** Keeps a tool that deletes unused ConfigMaps from ending a rollout, and with it a halt. */
  finalizer: "phoebe.dev/unfinished-rollout",
};

/**
 * Reads the baseline. Undefined if no rollout is in progress.
 *
 * @throws {ClientError} If the request fails.
 * @throws {UserError} If the baseline has a newer format, or is damaged.
 */
export async function readBaseline(
  api: Pick<KubernetesClient, "find" | "onUnreadable">,
): Promise<StoredBaseline | undefined> {
  const { collection, name, key } = baselineConfigMap;
  const configMap = await api.find<ConfigMap>(`${collection}/${name}`);
  if (!configMap) return undefined;
  const { resourceVersion } = configMap.metadata;
  const baseline = fromStoredOrReport(api, baselineFormat, configMap.data?.[key], {
    name: `The ConfigMap kube-system/${name}`,
    ifDamaged:
      "It records what worked before an unfinished rollout. Deleting it ends any halt, and whatever\n" +
      "is broken by then no longer stops the rollout. So first check your workloads, and if your last\n" +
      "edit has broken one, revert that edit in your files. Then run:\n" +
      `  kubectl -n kube-system patch configmap ${name} -p '{"metadata":{"finalizers":null}}'\n` +
      `  kubectl -n kube-system delete configmap ${name}`,
  });
  return baseline && { ...baseline, resourceVersion };
}
