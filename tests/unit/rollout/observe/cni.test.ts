import { expect, test } from "vitest";
import type { KubernetesClient } from "../../../../lib/clients/kubernetes/client.ts";
import type { KubernetesNode } from "../../../../lib/clients/kubernetes/types.ts";
import { explainCni, hasCni, isCniHealthy } from "../../../../lib/rollout/observe/cni.ts";

const daemonSet = (path: string, numberReady: number) => ({
  metadata: { name: "cni", namespace: "kube-system" },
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

test.each([
  ["has no pod", []],
  ["has adopted a pod without the mount", [{ volumes: [] }]],
])("a tenant's DaemonSet that mounts the CNI's directory, and %s, is no CNI", async (_, specs) => {
  const metadata = { name: "lookalike", namespace: "tenant" };
  const ownerReferences = [{ kind: "DaemonSet", name: "lookalike", controller: true }];
  const pods = specs.map((spec) => ({ metadata: { ...metadata, ownerReferences }, spec }));
  const apiWith = (...others: object[]) => {
    const items = [{ ...cni(0), metadata }, ...others];
    const get = async (path: string) => ({ items: path.endsWith("/pods") ? pods : items });
    return { get } as unknown as KubernetesClient;
  };
  const nodes = [{ status: { conditions: [{ type: "Ready", status: "True" }] } } as KubernetesNode];
  expect(await hasCni(apiWith())).toBe(false);
  expect(await isCniHealthy(apiWith(cni(2)), nodes)).toBe(true);
});

test("one failing pod of the CNI is quoted", async () => {
  const metadata = { name: "cilium", namespace: "net" };
  const waiting = { reason: "ErrImagePull", message: "no such tag" };
  const podOn = (nodeName: string) => ({
    metadata: {
      ...metadata,
      ownerReferences: [{ ...metadata, kind: "DaemonSet", controller: true }],
    },
    spec: { nodeName, ...cni(0).spec.template.spec },
    status: { containerStatuses: [{ state: { waiting } }] },
  });
  const get = async (path: string) => ({
    items: path.endsWith("/net/pods") ? [podOn("c1"), podOn("w1")] : [{ ...cni(0), metadata }],
  });
  expect(await explainCni({ get } as unknown as KubernetesClient)).toEqual([
    "pod net/cilium on c1: ErrImagePull (no such tag)",
  ]);
});
