import { expect, test } from "vitest";
import type { KubernetesClient } from "../../../../lib/clients/kubernetes/client.ts";
import { listWorkloads } from "../../../../lib/rollout/observe/workloads.ts";

test.each([1, 2, 3, 4, 5, 6, 7, 8])(
  "a workload and its pods have the same revision, if an update follows request %i",
  async (updateAfter) => {
    let requests = 0;
    const get = async (path: string) => {
      const spec = { image: ++requests > updateAfter ? "new" : "old" };
      if (path.includes("/pods")) return { items: [{ spec }] };
      const deployment = { metadata: { uid: "a" }, spec: { template: { spec } } };
      return { items: path.endsWith("/deployments") ? [deployment] : [] };
    };
    const { pods, controllers } = await listWorkloads({ get } as KubernetesClient);
    expect(controllers).toMatchObject([{ object: { spec: { template: pods[0] } } }]);
  },
);

test("workloads are read in eight list requests, however many there are", async () => {
  const paths: string[] = [];
  const items = Array(50).fill({ metadata: {}, spec: { template: {} } });
  const get = async (path: string) => paths.push(path) && { items };
  await listWorkloads({ get } as KubernetesClient);
  expect(paths).toHaveLength(8);
});
