import { describe, expect, test } from "vitest";
import type { KubernetesClient } from "../../../../lib/clients/kubernetes/client.ts";
import type { ContainerStatus, Pod } from "../../../../lib/clients/kubernetes/types.ts";
import { writeBaseline } from "../../../../lib/rollout/gates/write-baseline.ts";
import { allowFaults, severitiesOf } from "../../../../lib/rollout/health/faults.ts";
import {
  baselineFor,
  type ClusterHealth,
  findRegressions,
  withoutOutdatedExemptions,
} from "../../../../lib/rollout/health/regressions.ts";
import type { Controller, WorkloadObjects } from "../../../../lib/rollout/health/workloads.ts";
import { emptyBaseline } from "../../../../lib/rollout/model/baseline.ts";
import {
  type Condition,
  condition,
  nodeSubject,
  requestFailed,
} from "../../../../lib/rollout/model/conditions.ts";
import { listWorkloads } from "../../../../lib/rollout/observe/workloads.ts";

const now = 1_800_000_000;
const ago = (seconds: number) => new Date((now - seconds) * 1000).toISOString();

type Kind = "Deployment" | "StatefulSet" | "DaemonSet";
interface PodState {
  /** The end of its name. The default is its index. */
  readonly id?: number;
  readonly on?: string;
  readonly ready?: boolean;
  /** When its readiness last changed. */
  readonly since?: string;
  readonly container?: ContainerStatus;
  readonly isTerminating?: boolean;
  /** Replaces `on`, for a pod that is not scheduled. */
  readonly pending?: Partial<Pod["spec"]>;
}
interface App {
  readonly kind?: Kind;
  readonly name?: string;
  readonly desired?: number;
  readonly template?: Controller["spec"]["template"];
  readonly generation?: number;
  readonly status?: object;
  readonly spec?: Partial<Controller["spec"]>;
  readonly pods: readonly PodState[];
}

function objectsOf(apps: readonly App[]): WorkloadObjects {
  const complete = apps.map((app) => ({
    kind: "Deployment" as Kind,
    name: "web",
    desired: app.pods.length,
    ...app,
  }));
  return {
    apiServices: [],
    nodes: [],
    controllers: complete.map(({ kind, name, desired, template, generation, status, spec }) => ({
      kind,
      object: {
        metadata: { name, namespace: "apps", uid: name, generation },
        spec: { replicas: desired, template: template ?? {}, ...spec },
        status: { desiredNumberScheduled: desired, ...status },
      },
    })),
    pods: complete.flatMap(({ kind, name, pods }) =>
      pods.map((pod, index) => podOf(kind, name, pod.id ?? index, pod)),
    ),
  };
}

function podOf(
  kind: Kind,
  name: string,
  id: number,
  { on = "w1", ready = true, since, container = {}, isTerminating, pending }: PodState,
): Pod {
  const owner =
    kind === "Deployment" ? { kind: "ReplicaSet", name: `${name}-7d4b` } : { kind, name };
  return {
    metadata: {
      name: `${name}-${id}`,
      namespace: "apps",
      labels: { "pod-template-hash": "7d4b" },
      ownerReferences: [{ ...owner, controller: true }],
      deletionTimestamp: isTerminating ? ago(1000) : undefined,
    },
    spec: { ...(pending ?? { nodeName: on }), containers: [] },
    status: {
      conditions: [{ type: "Ready", status: ready ? "True" : "False", lastTransitionTime: since }],
      containerStatuses: [container],
    },
  };
}

const healthOf = (parts: Partial<ClusterHealth>): ClusterHealth => ({
  readAt: now,
  joined: ["w1", "w2"],
  unverified: [],
  faults: [],
  workloads: objectsOf([]),
  refreshedAt: {},
  unknownStorage: [],
  ...parts,
});

const compare = (before: Partial<ClusterHealth>, after: Partial<ClusterHealth>) =>
  findRegressions(baselineFor(undefined, healthOf(before)), healthOf(after));

const [up, down, unscheduled] = [{}, { ready: false }, { ready: false, pending: {} }];
const annotated = (key: string) => ({ metadata: { annotations: { [key]: "1" } } });
const exited = (reason: string, ran: number, secondsAgo: number): PodState => ({
  container: {
    restartCount: 4,
    state: { running: { startedAt: ago(secondsAgo) } },
    lastState: {
      terminated: { reason, startedAt: ago(secondsAgo + ran), finishedAt: ago(secondsAgo) },
    },
  },
});

test.each<[string, boolean, App, App]>([
  [
    "loses its pod beside a surplus one",
    true,
    { desired: 1, pods: [up, down] },
    { desired: 1, pods: [down, down] },
  ],
  [
    "keeps a surplus pod that is down",
    false,
    { desired: 1, pods: [down, up] },
    { desired: 1, pods: [down, up] },
  ],
  ["loses a pod", true, { pods: [up, up] }, { pods: [up, down] }],
  ["has a pod less than it wants", true, { pods: [up] }, { desired: 1, pods: [] }],
  ["has a pod that stays terminating", true, { pods: [up] }, { pods: [{ isTerminating: true }] }],
  ["lacks the pod that it lacked", false, { pods: [up, down] }, { pods: [up, down] }],
  ["lacks that pod's replacement", false, { pods: [up, down] }, { pods: [up, { ...down, id: 2 }] }],
  ["lacks another pod instead", true, { pods: [up, down] }, { pods: [down, up] }],
  ["has lost the pods that remain", true, { pods: [up, down, down] }, { pods: [down] }],
  [
    "loses a pod beside one that had crashed",
    true,
    { pods: [up, exited("Error", 200, 100)] },
    { pods: [down, up] },
  ],
  [
    "is a DaemonSet whose pod fails on the same node",
    false,
    { kind: "DaemonSet", pods: [{ on: "w2" }, down] },
    { kind: "DaemonSet", pods: [{ on: "w2" }, { ...down, id: 2 }] },
  ],
  [
    "is only updated when a pod is deleted",
    true,
    {
      kind: "StatefulSet",
      spec: { updateStrategy: { type: "OnDelete" } },
      status: { replicas: 2, updatedReplicas: 1 },
      pods: [up],
    },
    { kind: "StatefulSet", pods: [down] },
  ],
  ["lacks more than before", true, { pods: [up, down] }, { pods: [down, down] }],
  ["was updated", false, { pods: [up] }, { template: { spec: { image: "new" } }, pods: [down] }],
  ["has a new config", false, { pods: [up] }, { template: annotated("checksum"), pods: [down] }],
  [
    "was only restarted",
    true,
    { pods: [up] },
    { template: annotated("kubectl.kubernetes.io/restartedAt"), pods: [unscheduled] },
  ],
  ["was created", false, { name: "other", pods: [up] }, { pods: [down] }],
  [
    "was being updated",
    false,
    { status: { replicas: 2, updatedReplicas: 1 }, pods: [up] },
    { pods: [down] },
  ],
  [
    "had an update that had not begun",
    false,
    { generation: 2, status: { observedGeneration: 1 }, pods: [up] },
    { pods: [down] },
  ],
  [
    "has new replicas that do not fit",
    false,
    { pods: [up] },
    { pods: [up, unscheduled, unscheduled] },
  ],
  ["has a new replica that crashes", true, { pods: [up] }, { pods: [up, down] }],
  ["has new replicas, and none works", true, { pods: [up] }, { pods: [down, down] }],
  ["was scaled down", false, { pods: [up, up] }, { pods: [up] }],
  ["was scaled up from zero", false, { pods: [] }, { pods: [down] }],
  ["was crash-looping", false, { pods: [exited("Error", 200, 100)] }, { pods: [down] }],
  ["had restarted with its node", true, { pods: [exited("Unknown", 200, 100)] }, { pods: [down] }],
  ["had crashed once after days", true, { pods: [exited("Error", 90_000, 100)] }, { pods: [down] }],
  ["is Ready between two new crashes", true, { pods: [up] }, { pods: [exited("Error", 15, 10)] }],
  [
    "has outlived its crashes at startup",
    false,
    { pods: [up] },
    { pods: [exited("Error", 2, 20)] },
  ],
  [
    "loses a pod on a paused node",
    false,
    { pods: [{ on: "w9" }] },
    { pods: [{ on: "w9", ready: false }] },
  ],
  [
    "is a DaemonSet whose pod starts on a joining node",
    false,
    { kind: "DaemonSet", pods: [up] },
    { kind: "DaemonSet", pods: [up, { on: "w9", ready: false }] },
  ],
  [
    "is a DaemonSet that gains a pod there, and loses another",
    true,
    { kind: "DaemonSet", pods: [up] },
    { kind: "DaemonSet", pods: [down, { on: "w9" }] },
  ],
  [
    "is a DaemonSet that loses a pod, and has not counted a new one yet",
    true,
    { kind: "DaemonSet", pods: [up] },
    { kind: "DaemonSet", desired: 1, pods: [down, { on: "w9" }] },
  ],
  [
    "is a StatefulSet that loses a pod",
    true,
    { kind: "StatefulSet", pods: [up] },
    { kind: "StatefulSet", pods: [down] },
  ],
])("a workload that %s is a regression: %s", (_, expected, before, after) => {
  const regressions = compare(
    { workloads: objectsOf([before]) },
    { workloads: objectsOf([after]) },
  );
  expect(regressions.length > 0).toBe(expected);
});

describe("beside a node that is paused or joining", () => {
  const regresses = (before: App, after: App) =>
    compare({ workloads: objectsOf([before]) }, { workloads: objectsOf([after]) }).length > 0;
  const stranded = { on: "w9", ready: false };

  test.each<[string, Omit<App, "pods">, PodState]>([
    ["that Kubernetes has replaced", { desired: 1 }, { ...stranded, isTerminating: true }],
    [
      "that its DaemonSet no longer wants, because the node is tainted",
      { kind: "DaemonSet", desired: 1, status: { numberMisscheduled: 1 } },
      stranded,
    ],
    ["that is crash-looping", { kind: "DaemonSet" }, { ...exited("Error", 5, 100), ...stranded }],
    [
      "that keeps an update from finishing",
      { kind: "DaemonSet", status: { currentNumberScheduled: 2, updatedNumberScheduled: 1 } },
      stranded,
    ],
  ])("a pod there %s hides no failure elsewhere", (_, app, pod) => {
    expect(regresses({ ...app, pods: [up, pod] }, { ...app, pods: [up, pod] })).toBe(false);
    expect(regresses({ ...app, pods: [up, pod] }, { ...app, pods: [down, pod] })).toBe(true);
  });

  test("a StatefulSet's pod that stays terminating there is no regression", () => {
    const pods = [{ ...stranded, isTerminating: true }];
    const kind = "StatefulSet";
    expect(regresses({ kind, pods: [up] }, { kind, pods })).toBe(false);
  });

  test.each<[string, (name: string) => Partial<Pod["spec"]>]>([
    ["its hostname", (name) => ({ nodeSelector: { "kubernetes.io/hostname": name } })],
    [
      "the affinity of a DaemonSet's pod",
      (name) => ({
        affinity: {
          nodeAffinity: {
            requiredDuringSchedulingIgnoredDuringExecution: {
              nodeSelectorTerms: [
                { matchFields: [{ key: "metadata.name", operator: "In", values: [name] }] },
              ],
            },
          },
        },
      }),
    ],
  ])("a pending pod that is bound to it by %s is no regression", (_, boundTo) => {
    const waitingFor = (name: string) => ({ pods: [{ ready: false, pending: boundTo(name) }] });
    expect(regresses({ pods: [up] }, waitingFor("w9"))).toBe(false);
    expect(regresses({ pods: [up] }, waitingFor("w1"))).toBe(true);
  });
});

test("an APIService that becomes unavailable is a regression, with Kubernetes's reason", () => {
  const withService = (status: string) => {
    const conditions = [{ type: "Available", status, message: "no endpoints" }];
    const metadata = { name: "v1beta1.metrics.k8s.io", uid: "1" };
    const apiServices = [{ metadata, spec: { service: {} }, status: { conditions } }];
    return { workloads: { ...objectsOf([]), apiServices } };
  };
  const regressions = compare(withService("True"), withService("False"));
  expect(regressions[0]?.message).toBe(
    "APIService v1beta1.metrics.k8s.io is unavailable (no endpoints)",
  );
  expect(allowFaults(regressions, ["a"])).toMatchObject([
    { names: ["apiservice/v1beta1.metrics.k8s.io"], kept: ["a"] },
  ]);
});

const fault = (hostname: string, part: string, rest: Partial<Condition> = {}): Condition => ({
  ...condition(nodeSubject({ hostname }, part), "ServiceRunning", {
    reason: "Waiting",
    message: "",
  }),
  ...rest,
});
const upgradeOfW1 = {
  hostname: "w1",
  kind: "talos",
  operatorId: "",
  replaced: [],
  set: [],
} as const;
const ups = fault("w1", "ext-ups");

test.each<[string, boolean, Condition[], Condition]>([
  ["is new", true, [], ups],
  ["is new and Unknown", true, [], { ...ups, status: "Unknown" }],
  ["was there in other words", false, [ups], { ...ups, reason: "Failed", message: "other" }],
  ["was Unknown", true, [{ ...ups, status: "Unknown" }], ups],
  ["was about another part", true, [fault("w1", "ext-other")], ups],
  ["was about another node", true, [fault("w2", "ext-ups")], ups],
  ["affects more than before", true, [{ ...ups, count: 1 }], { ...ups, count: 2 }],
])("a fault that %s is a regression: %s", (_, expected, before, after) => {
  expect(compare({ faults: before }, { faults: [after] }).length > 0).toBe(expected);
});

describe("a broken kubelet stays in the baseline", () => {
  const running = fault("w1", "kubelet");
  const healthy = fault("w1", "kubelet", { type: "ServiceHealthy" });
  const unreachable = condition(nodeSubject({ hostname: "w1" }), "Reachable", requestFailed(""));
  const keptAfter = (faults: Condition[]) =>
    withoutOutdatedExemptions(
      baselineFor(undefined, healthOf({ faults: [running, healthy] })),
      healthOf({ faults }),
    ).faults;

  test("while its node does not answer", () => expect(keptAfter([unreachable])).toHaveLength(2));
  test("while it runs between two crashes", () => expect(keptAfter([healthy])).toHaveLength(2));
  test("until it works", () => expect(keptAfter([ups])).toEqual([]));
});

test("storage that could not be read is excused only until it answers", () => {
  const unread = condition({ kind: "storage", name: "storage" }, "Reachable", requestFailed(""));
  const baseline = baselineFor(undefined, healthOf({ faults: [unread] }));
  const keptAfter = (faults: Condition[]) =>
    withoutOutdatedExemptions(baseline, healthOf({ faults })).faults.length;
  expect([keptAfter([unread]), keptAfter([])]).toEqual([1, 0]);
});

test("the faults of a node that has joined since are left to the ready step", () => {
  expect(compare({ joined: ["w2"] }, { faults: [ups] })).toEqual([]);
});

test("an unverified node's faults do not enter a new baseline", () => {
  expect(compare({ faults: [ups], unverified: ["w1"] }, { faults: [ups] })).toEqual([ups]);
});

test("between an upgrade and its config, an extension may wait, but the kubelet may not", () => {
  const baseline = {
    ...baselineFor(undefined, healthOf({})),
    changes: [{ ...upgradeOfW1, awaitsConfig: true }],
  };
  const kubelet = fault("w1", "kubelet");
  expect(findRegressions(baseline, healthOf({ faults: [ups, kubelet] }))).toEqual([kubelet]);
});

test("a baseline still counts a month after its last change", () => {
  const stored = { ...baselineFor(undefined, healthOf({})), changes: [upgradeOfW1] };
  const faults = [fault("w2", "ext-ups")];
  const health = healthOf({ readAt: now + 30 * 86_400, faults });
  expect(findRegressions(baselineFor(stored, health), health)).toMatchObject(faults);
});

test("a malformed baseline is taken again, even beside an unverified node", () => {
  const health = healthOf({ unverified: ["w1"] });
  expect(baselineFor(emptyBaseline, health).joined).toEqual(health.joined);
});

test("the baseline of 5,000 workloads fits a ConfigMap, even if all of them regress", async () => {
  const appsWith = (pod: PodState) =>
    objectsOf(
      Array.from({ length: 5000 }, (_, index) => ({
        name: `${"a".repeat(50)}-${index}`,
        pods: [pod],
      })),
    );
  const baseline = baselineFor(undefined, healthOf({ workloads: appsWith(up) }));
  const regressions = severitiesOf(
    findRegressions(baseline, healthOf({ workloads: appsWith(down) })),
  );
  expect(Object.keys(regressions)).toHaveLength(5000);

  let size = 0;
  const request = async (_: string, options: { body?: unknown }) => {
    size = JSON.stringify(options.body).length;
  };
  const worst = {
    ...baseline,
    regressions,
    atRunStart: ["a", "b"].map((runId) => ({ runId, regressions })),
  };
  await writeBaseline({ request } as KubernetesClient, undefined, worst);
  expect(size).toBeGreaterThan(100_000);
  expect(size).toBeLessThan(2 ** 20);
});

test("workloads are read in five list requests, however many there are", async () => {
  const paths: string[] = [];
  const get = async (path: string) => paths.push(path) && { items: Array(50).fill({}) };
  await listWorkloads({ get } as KubernetesClient);
  expect(paths).toHaveLength(5);
  expect(paths.at(-1)).toContain("/pods");
});

test.each<[string, boolean, PodState, App["spec"]]>([
  ["waits for a pod that is starting", false, { ...down, since: ago(30) }, {}],
  ["waits for a pod that is terminating", false, { isTerminating: true }, {}],
  ["is stuck at a pod that crashes", true, exited("Error", 15, 10), {}],
  ["is stuck at a pod that never gets Ready", true, { ...down, since: ago(3600) }, {}],
  ["is stuck at a pod that fits on no node", true, unscheduled, {}],
  ["is paused", true, up, { paused: true }],
  ["ends at a partition", true, up, { updateStrategy: { rollingUpdate: { partition: 1 } } }],
])("a workload whose update %s is compared: %s", (_, isCompared, updated, spec) => {
  const status = { replicas: 2, updatedReplicas: 1 };
  const beside = (old: PodState) => ({
    workloads: objectsOf([{ spec, status, pods: [old, updated] }]),
  });
  expect(compare(beside(up), beside(down))).toHaveLength(isCompared ? 1 : 0);
});
