import { expect, test } from "vitest";
import type { Pod } from "../../../../lib/clients/kubernetes/types.ts";
import { findEvictionObstacles } from "../../../../lib/rollout/gates/evictions.ts";
import type { Budget } from "../../../../lib/rollout/observe/budgets.ts";
import { ceph } from "../../../../lib/storage/ceph.ts";

const ownedBy = (kind: string) => ({ ownerReferences: [{ kind, name: "web", controller: true }] });
const pod = (metadata: object = {}, status: object = {}): Pod => ({
  metadata: {
    namespace: "a",
    name: "web-1",
    labels: { app: "web" },
    ...ownedBy("ReplicaSet"),
    ...metadata,
  },
  spec: { containers: [] },
  status: { phase: "Running", conditions: [{ type: "Ready", status: "True" }], ...status },
});
const budget = (spec: object = {}, status: object = {}, namespace = "a"): Budget => ({
  metadata: { namespace, name: "web" },
  spec: { selector: { matchLabels: { app: "web" } }, ...spec },
  status: { disruptionsAllowed: 0, currentHealthy: 1, desiredHealthy: 1, ...status },
});
const selecting = (operator: string, values?: string[]) =>
  budget({ selector: { matchExpressions: [{ key: "app", operator, values }] } });
const bare = { ownerReferences: [] };
const unready = pod({}, { conditions: [] });
const open = budget({}, { disruptionsAllowed: 1 });

test.each<[string, Pod, Budget[], string]>([
  ["a budget that allows nothing", pod(), [budget()], "allows no eviction"],
  ["an empty selector", pod(), [budget({ selector: {} })], "allows no eviction"],
  ["the operator In", pod(), [selecting("In", ["web"])], "allows no eviction"],
  ["the operator Exists", pod(), [selecting("Exists")], "allows no eviction"],
  ["a broken app", unready, [budget({}, { currentHealthy: 0 })], "allows no eviction"],
  [
    "a budget that lacks a pod",
    pod(),
    [budget({}, { currentHealthy: 2, desiredHealthy: 2, expectedPods: 3 })],
    "because 2 of its 3 pods are ready",
  ],
  [
    "a broken single replica whose budget wants no healthy pod",
    unready,
    [budget({}, { currentHealthy: 0, desiredHealthy: 0, expectedPods: 1 })],
    "because 0 of its 1 pods are ready",
  ],
  ["overlapping budgets", pod(), [open, open], "select the same pod"],
  ["a pod without an owner", pod(bare), [], "no controller"],
  ["an owner that is no controller", pod({ ownerReferences: [{}] }), [], "no controller"],
])("%s is an obstacle", (_, evicted, budgets, text) => {
  expect(findEvictionObstacles([evicted, evicted], budgets)).toMatchObject([
    { message: expect.stringContaining(text) },
  ]);
});

test.each<[string, Pod, Budget[]]>([
  ["a budget that allows one eviction", pod(), [open]],
  ["another namespace's budget", pod(), [budget({}, {}, "b")]],
  ["a budget without a selector", pod(), [budget({ selector: undefined })]],
  ["the operator NotIn", pod(), [selecting("NotIn", ["web"])]],
  ["the operator DoesNotExist", pod(), [selecting("DoesNotExist")]],
  ["a DaemonSet's pod", pod(ownedBy("DaemonSet")), [budget()]],
  ["a static pod", pod({ ...bare, annotations: { "kubernetes.io/config.mirror": "1" } }), []],
  ["a finished pod", pod(bare, { phase: "Succeeded" }), []],
  ["a pending pod", pod({}, { phase: "Pending" }), [budget()]],
  ["an unready pod of a healthy app", unready, [budget()]],
  [
    "an unready pod that may always go",
    unready,
    [budget({ unhealthyPodEvictionPolicy: "AlwaysAllow" }, { currentHealthy: 0 })],
  ],
  ["a storage system's budget", pod(), [{ ...budget(), storageSystem: ceph }]],
])("%s is no obstacle", (_, evicted, budgets) => {
  expect(findEvictionObstacles([evicted], budgets)).toEqual([]);
});

// A budget that is no obstacle is still enforced by the eviction API. It only gets no early stop.
test.each([
  [0, 1],
  [1, 0],
  [undefined, 0],
])("a budget that allows %s disruptions is %i obstacles", (disruptionsAllowed, count) => {
  expect(findEvictionObstacles([pod()], [budget({}, { disruptionsAllowed })])).toHaveLength(count);
});
