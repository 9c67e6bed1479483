/** Reads the workloads and their pods. health/workloads.ts computes their states. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { ApiService, Controller, WorkloadObjects } from "../health/workloads.ts";
import { controllerKinds } from "../health/workloads.ts";
import { listActivePods, listItems } from "./kubernetes.ts";

/**
 * Lists the workloads and their pods, in five requests.
 *
 * @throws {ClientError} If a request fails.
 */
export async function listWorkloads(
  api: KubernetesClient,
): Promise<Omit<WorkloadObjects, "nodes">> {
  const [apiServices, ...controllers] = await Promise.all([
    listItems<ApiService>(api, "/apis/apiregistration.k8s.io/v1/apiservices"),
    ...controllerKinds.map(async (kind) => {
      const objects = await listItems<Controller>(api, `/apis/apps/v1/${kind.toLowerCase()}s`);
      return objects.map((object) => ({ kind, object }));
    }),
  ]);
  // List the pods last, so that an old revision's pods never make a new revision look healthy.
  const pods = await listActivePods(api);
  return { pods, apiServices, controllers: controllers.flat() };
}
