/** Reads the workloads and their pods. health/workloads.ts computes their states. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { ApiService, Controller, WorkloadObjects } from "../health/workloads.ts";
import { controllerKinds, revisionOf } from "../health/workloads.ts";
import { listActivePods, listItems } from "./kubernetes.ts";

/**
 * Lists the workloads and their pods. The pods are at least as recent as the workloads, so that an
 * old revision's pods never make a new revision look healthy.
 *
 * @throws {ClientError} If a request fails.
 */
export async function listWorkloads(
  api: KubernetesClient,
): Promise<Omit<WorkloadObjects, "nodes">> {
  const [apiServices, controllers] = await Promise.all([
    listItems<ApiService>(api, "/apis/apiregistration.k8s.io/v1/apiservices"),
    listControllers(api),
  ]);
  const pods = await listActivePods(api);

  // Check that no workload was updated between the two lists. The update's failing pods would look
  // like damage to the old revision, which halts the rollout until the workload is healthy again.
  const revisions = new Set(controllers.map(({ object }) => revisionOf(object)));
  const latest = await listControllers(api);
  if (latest.every(({ object }) => revisions.has(revisionOf(object))))
    return { pods, apiServices, controllers };
  return { pods: await listActivePods(api), apiServices, controllers: latest };
}

async function listControllers(api: KubernetesClient): Promise<WorkloadObjects["controllers"]> {
  const lists = controllerKinds.map(async (kind) => {
    const objects = await listItems<Controller>(api, `/apis/apps/v1/${kind.toLowerCase()}s`);
    return objects.map((object) => ({ kind, object }));
  });
  return (await Promise.all(lists)).flat();
}
