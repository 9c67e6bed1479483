import { expect, test } from "vitest";
import type { KubernetesClient } from "../../../../lib/clients/kubernetes/client.ts";
import type { KubernetesNode } from "../../../../lib/clients/kubernetes/types.ts";
import { isCniHealthy } from "../../../../lib/rollout/observe/cni.ts";

const daemonSet = (path: string, numberReady: number) => ({
  spec: { template: { spec: { volumes: [{ hostPath: { path } }] } } },
  status: { desiredNumberScheduled: 2, numberReady },
});
const cni = (numberReady: number) => daemonSet("/etc/cni/net.d", numberReady);

test.each([
  ["ready on all nodes", true, [cni(2), daemonSet("/var/log", 0)], "True"],
  ["missing only on a node that is switched off", true, [cni(1)], "Unknown"],
  ["not ready on a node that reports NotReady", false, [cni(1)], "False"],
  ["not ready on a Ready node", false, [cni(1)], "True"],
  ["not installed", false, [daemonSet("/var/log", 2)], "True"],
])("a CNI that is %s is healthy: %s", async (_, expected, items, secondNode) => {
  const api = { get: async () => ({ items }) } as unknown as KubernetesClient;
  const nodes = ["True", secondNode].map(
    (status) => ({ status: { conditions: [{ type: "Ready", status }] } }) as KubernetesNode,
  );
  expect(await isCniHealthy(api, nodes)).toBe(expected);
});
