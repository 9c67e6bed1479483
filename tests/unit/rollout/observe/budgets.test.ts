import { expect, test } from "vitest";
import type { KubernetesClient } from "../../../../lib/clients/kubernetes/client.ts";
import { listBudgets } from "../../../../lib/rollout/observe/budgets.ts";
import { storageSystems } from "../../../../lib/storage/systems.ts";

test.each([
  ["longhorn.io", "v1beta2/settings", { "longhorn.io/component": "instance-manager" }],
  ["ceph.rook.io", "v1/cephclusters", { app: "rook-ceph-osd" }],
  ["ceph.rook.io", "v1/cephclusters", { "topology-location-zone": "a" }],
  [
    "postgresql.cnpg.io",
    "v1/clusters",
    { "cnpg.io/cluster": "pg", "cnpg.io/instanceRole": "primary" },
  ],
])("a budget belongs to %s only beside its %s", async (group, resource, matchLabels) => {
  const budgetIn = (namespace: string, selector: object = { matchLabels }) => ({
    metadata: { namespace, name: "budget" },
    spec: { selector },
  });
  // Longhorn's CRD requires a setting's value.
  const object = { metadata: { name: "a", namespace: "storage" }, value: "" };
  const answers: Record<string, object> = {
    "/apis": { groups: [{ name: group }] },
    [`/apis/${group}/${resource}`]: { items: [object] },
    "/apis/policy/v1/poddisruptionbudgets": {
      items: [budgetIn("storage"), budgetIn("tenant"), budgetIn("storage", {})],
    },
  };
  const api = { get: async (path: string) => answers[path] } as unknown as KubernetesClient;
  expect((await listBudgets(api)).map(({ storageSystem }) => storageSystem?.group)).toEqual([
    group,
    undefined,
    undefined,
  ]);
});

test.each<Record<string, string>>([
  { app: "rook-ceph-mgr" },
  { "cnpg.io/cluster": "pg", "cnpg.io/poolerName": "pg-rw" },
])("a budget for %j protects no data, and so is an ordinary budget", (matchLabels) => {
  const budget = { metadata: { namespace: "a", name: "b" }, spec: { selector: { matchLabels } } };
  expect(storageSystems.filter(({ budgets }) => budgets.matches(budget))).toEqual([]);
});
