/** The states of workloads and their pods, as they are computed from the API's answers. */
import { describe, expect, test } from "vitest";
import type { ContainerStatus } from "../../../../lib/clients/kubernetes/types.ts";
import {
  describePod,
  hasFailed,
  isAvailable,
  nodeNameIn,
  revisionOf,
  type Workload,
  type WorkloadObjects,
  workloadsIn,
} from "../../../../lib/rollout/health/workloads.ts";
import {
  type App,
  ago,
  cannotPull,
  down,
  exited,
  objectsOf,
  onW2,
  type PodState,
  podOf,
  recovered,
  unscheduled,
  up,
} from "./apps.ts";
import { now } from "./conditions.ts";

const scope = { compared: ["w1", "w2"], changed: ["w1"], now };
const workloadOf = (app: App) => workloadsIn(objectsOf([app]), scope)[0] as Workload;
const listOf = (objects: Partial<WorkloadObjects>) =>
  workloadsIn({ ...objectsOf([]), ...objects }, scope);

test.each<[string, string, string, PodState]>([
  ["is Ready", "working", "available", up],
  ["is down on a paused node", "working", "available", { ...down, on: "w9" }],
  ["has run for minutes since a crash", "recovered", "available", recovered],
  ["has only just outlived a crash", "restarted", "available", exited("Error", 2, 20)],
  ["crashes slowly on w2", "restarted", "available", { ...exited("Error", 120, 60), ...onW2 }],
  ["crashes slowly on a changed node", "between crashes", "failed", exited("Error", 120, 60)],
  ["crashes fast on w2", "between crashes", "failed", { ...exited("Error", 15, 10), ...onW2 }],
  ["is not Ready yet", "starting", "pending", { ...down, since: ago(5) }],
  ["is Ready, but deleted", "terminating", "pending", { isTerminating: true }],
  ["has no node", "unscheduled", "pending", unscheduled],
  ["waits for its image", "cannot pull", "failed", cannotPull],
  ["is not Ready", "failed", "failed", down],
])("a pod that %s is %s, and counts as %s", (_, state, countsAs, pod) => {
  const { pods } = workloadOf({ pods: [pod] });
  expect(pods.map((each) => [each.state, isAvailable(each), hasFailed(each)])).toEqual([
    [state, countsAs === "available", countsAs === "failed"],
  ]);
});

test.each<[string, number, App]>([
  ["a DaemonSet that has not created a pod", 1, { kind: "DaemonSet", desired: 2, pods: [up] }],
  [
    "a DaemonSet with a misscheduled pod",
    1,
    { kind: "DaemonSet", desired: 1, status: { numberMisscheduled: 1 }, pods: [up] },
  ],
  [
    "a DaemonSet that is leaving a node",
    0,
    { kind: "DaemonSet", desired: 1, pods: [up, { ...onW2, isTerminating: true }] },
  ],
  ["a Deployment with a surplus pod", 0, { desired: 1, pods: [up, up] }],
])("%s lacks %i pods", (_, expected, app) => {
  expect(workloadOf(app).unavailable).toBe(expected);
});

test("a DaemonSet's pod is identified by its node, because its replacement has a new name", () => {
  expect(workloadOf({ kind: "DaemonSet", pods: [onW2] }).pods).toMatchObject([{ id: "w2" }]);
});

test("an APIService that points to another Service has a new revision", () => {
  const metadata = { name: "metrics", uid: "1" };
  const apiServices = ["a", "b"].map((name) => ({ metadata, spec: { service: { name } } }));
  expect(new Set(listOf({ apiServices }).map(({ revision }) => revision)).size).toBe(2);
});

test("the pods of another controller are one workload, without those that terminate", () => {
  const pods = [up, down, { isTerminating: true }].map((pod, id) =>
    podOf("Rollout" as never, "shop", id, pod),
  );
  const bare = podOf("StatefulSet", "bare", 0, down);
  const all = [...pods, { ...bare, metadata: { ...bare.metadata, ownerReferences: [] } }];
  const lasting = all.map((pod) => ({ ...pod, spec: { ...pod.spec, restartPolicy: "Always" } }));
  expect(listOf({ pods: lasting })).toMatchObject([
    { kind: "Rollout", name: "apps/shop", desired: 2, unavailable: 1 },
  ]);
});

test("an APIService counts only if it has a Service, and is unavailable without a status", () => {
  const apiServices = [null, {}].map((service, index) => ({
    metadata: { name: `v${index}`, uid: "1" },
    spec: { service },
  }));
  expect(listOf({ apiServices })).toMatchObject([
    { name: "v1", unavailable: 1, pods: [{ state: "failed" }] },
  ]);
});

test("a workload that is created again, or whose pods get a label, has a new revision", () => {
  const revision = (uid: string, metadata: object) =>
    revisionOf({ metadata: { name: "a", namespace: "b", uid }, spec: { template: { metadata } } });
  expect(revision("2", {})).not.toBe(revision("1", {}));
  expect(revision("1", { labels: { a: "b" } })).not.toBe(revision("1", {}));
});

describe("a pending pod is not bound to one node", () => {
  const term = (operator: string) => ({
    matchFields: [{ key: "metadata.name", operator, values: ["w9"] }],
  });

  test.each([
    ["that it only avoids", [term("NotIn")]],
    ["if it has an alternative", [term("In"), {}]],
    ["by labels", [{}]],
  ])("%s", (_, nodeSelectorTerms) => {
    const nodeAffinity = { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms } };
    const pod = podOf("Deployment", "web", 0, { pending: { affinity: { nodeAffinity } } });
    expect(nodeNameIn(pod)).toBeUndefined();
  });
});

describe("the cause", () => {
  const exit = { reason: "Error", exitCode: 2, message: " no config\n" };
  const waiting = (reason: string, message?: string) => ({ waiting: { reason, message } });
  const notReady = "it is not ready, or keeps restarting";

  test.each<[ContainerStatus, string]>([
    [{ state: { terminated: exit } }, "Error, exit code 2: no config"],
    [
      { state: { terminated: { reason: "OOMKilled", exitCode: 137 } }, restartCount: 1 },
      "CrashLoopBackOff (OOMKilled, exit code 137)",
    ],
    [
      { state: waiting("CrashLoopBackOff", "back-off"), lastState: { terminated: exit } },
      "CrashLoopBackOff (Error, exit code 2: no config)",
    ],
    [{ state: waiting("ErrImagePull", "not found") }, "ErrImagePull (not found)"],
    [{ state: waiting("ContainerCreating") }, "ContainerCreating"],
    [{ state: waiting("PodInitializing") }, notReady],
  ])("of the container %j is: %s", (container, cause) => {
    const pod = podOf("Deployment", "web", 0, { ...down, container });
    expect(describePod(pod)).toBe(`web-0 on w1: ${cause}`);
  });

  test("of an unscheduled pod is the message of its unmet condition", () => {
    const conditions = [
      { type: "Initialized", status: "True", message: "fine" },
      { type: "PodScheduled", status: "False", message: "no room" },
    ];
    const pod = { ...podOf("Deployment", "web", 0, unscheduled), status: { conditions } };
    expect(describePod(pod)).toBe("web-0: no room");
  });

  test("of a workload is a pod that has failed, rather than one that is being moved", () => {
    const moved = { isTerminating: true };
    expect(workloadOf({ pods: [up, moved] }).cause).toBe("web-1 on w1: it is terminating");
    expect(workloadOf({ pods: [moved, down] }).cause).toBe(`web-1 on w1: ${notReady}`);
  });
});
