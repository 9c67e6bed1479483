import { describe, expect, test } from "vitest";
import type { KubernetesClient } from "../../../../lib/clients/kubernetes/client.ts";
import type { ContainerStatus, Pod } from "../../../../lib/clients/kubernetes/types.ts";
import { isName } from "../../../../lib/config/allow.ts";
import { writeBaseline } from "../../../../lib/rollout/gates/write-baseline.ts";
import { allowFaults, nameOfFault, severitiesOf } from "../../../../lib/rollout/health/faults.ts";
import {
  type ClusterHealth,
  findRegressions,
  findWorsened,
  firstAdviceFor,
} from "../../../../lib/rollout/health/regressions.ts";
import { baselineFor, refreshBaseline } from "../../../../lib/rollout/health/take-baseline.ts";
import type { Controller, WorkloadObjects } from "../../../../lib/rollout/health/workloads.ts";
import { emptyBaseline } from "../../../../lib/rollout/model/baseline.ts";
import {
  type Condition,
  condition,
  nodeSubject,
  requestFailed,
} from "../../../../lib/rollout/model/conditions.ts";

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
  readonly init?: ContainerStatus;
  readonly isTerminating?: boolean;
  /** Replaces `on`, for a pod that is not scheduled. */
  readonly pending?: Partial<Pod["spec"]>;
}
interface App {
  readonly kind?: Kind;
  readonly name?: string;
  readonly desired?: number;
  readonly template?: Controller["spec"]["template"];
  readonly status?: object;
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
    controllers: complete.map(({ kind, name, desired, template, status }) => ({
      kind,
      object: {
        metadata: { name, namespace: "apps", uid: name },
        spec: { replicas: desired, template: template ?? {} },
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
  { on = "w1", ready = true, since, container = {}, init = {}, isTerminating, pending }: PodState,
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
      initContainerStatuses: [init],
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
const completed = { reason: "Completed", exitCode: 0, startedAt: ago(15), finishedAt: ago(14) };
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
    "has an init container that completed after several crashes",
    false,
    { pods: [up] },
    { pods: [{ init: { ...exited("Error", 2, 20).container, state: { terminated: completed } } }] },
  ],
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
    refreshBaseline(
      baselineFor(undefined, healthOf({ faults: [running, healthy] })),
      healthOf({ faults }),
    ).faults;

  test("while its node does not answer", () => expect(keptAfter([unreachable])).toHaveLength(2));
  test("while it runs between two crashes", () => expect(keptAfter([healthy])).toHaveLength(2));
  test("until it works", () => expect(keptAfter([ups])).toEqual([]));
});

test("storage that could not be read is tolerated only until it answers", () => {
  const unread = condition({ kind: "storage", name: "storage" }, "Reachable", requestFailed(""));
  const baseline = baselineFor(undefined, healthOf({ faults: [unread] }));
  const keptAfter = (faults: Condition[]) =>
    refreshBaseline(baseline, healthOf({ faults })).faults.length;
  expect([keptAfter([unread]), keptAfter([])]).toEqual([1, 0]);
});

test("the faults of a node that has joined since are left to the ready step", () => {
  expect(compare({ joined: ["w2"] }, { faults: [ups] })).toEqual([]);
});

test("an unverified node's faults do not enter a new baseline", () => {
  expect(compare({ faults: [ups], unverified: ["w1"] }, { faults: [ups] })).toMatchObject([ups]);
});

test("between an upgrade and its config, an extension may wait, but the kubelet may not", () => {
  const baseline = {
    ...baselineFor(undefined, healthOf({})),
    changes: [{ ...upgradeOfW1, awaitsConfig: true }],
  };
  const kubelet = fault("w1", "kubelet");
  expect(findRegressions(baseline, healthOf({ faults: [ups, kubelet] }))).toMatchObject([kubelet]);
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

describe("after the upgrade of w1, but not of w2", () => {
  const [onW2, downOnW2] = [{ on: "w2" }, { on: "w2", ready: false }];
  const daemons = (...pods: PodState[]): App => ({ kind: "DaemonSet", pods });
  const updated = (app: App): App => ({ ...app, template: { spec: { image: "new" } } });
  const readingOf = (...apps: App[]) => healthOf({ workloads: objectsOf(apps) });
  const baselineOf = (...apps: App[]) => ({
    ...baselineFor(undefined, readingOf(...apps)),
    changes: [upgradeOfW1],
  });
  const regressionsOf = (before: App, after: App) =>
    findRegressions(baselineOf(before), readingOf(after));
  const cannotPull = {
    ready: false,
    container: { state: { waiting: { reason: "ImagePullBackOff" } } },
  };
  const [goBack, wait] = ["go back", "wait or repair"];

  test.each<[string, string | undefined, App, App]>([
    ["fails on w1", goBack, daemons(up, onW2), daemons(down, onW2)],
    ["fails on w2", wait, daemons(up, onW2), daemons(up, downOnW2)],
    ["fails on both", wait, daemons(up, onW2), daemons(down, downOnW2)],
    ["cannot pull its image on w1", wait, { pods: [onW2] }, { pods: [cannotPull] }],
    ["fits on no node", wait, { pods: [up] }, { pods: [unscheduled] }],
    ["is updated, and fails on w1", wait, daemons(up, onW2), updated(daemons(down, onW2))],
    ["is updated, and fails on w2", undefined, daemons(up, onW2), updated(daemons(up, downOnW2))],
    [
      "is updated, and fails on both",
      undefined,
      daemons(up, onW2),
      updated(daemons(down, downOnW2)),
    ],
    [
      "is updated, and fails on w1 as it did before",
      undefined,
      daemons(down, onW2),
      updated(daemons(down, onW2)),
    ],
    [
      "is updated, fails on w1, and only seems to work on a paused node",
      undefined,
      daemons(up, { on: "w9" }),
      updated(daemons(down, { on: "w9" })),
    ],
    ["is new, and fails on w1", wait, { name: "other", pods: [up] }, daemons(down, onW2)],
    [
      "crashes every two minutes on w1",
      goBack,
      daemons(up, onW2),
      daemons(exited("OOMKilled", 120, 60), onW2),
    ],
    [
      "crashes every two minutes on w2",
      undefined,
      daemons(up, onW2),
      daemons(up, { ...exited("OOMKilled", 120, 60), ...onW2 }),
    ],
    ["has left w1", goBack, daemons(up, onW2), daemons(onW2)],
    ["has left w2", undefined, daemons(up, onW2), daemons(up)],
    ["has left w1, where it never worked", undefined, daemons(down, onW2), daemons(onW2)],
  ])("a workload that %s gets the first advice: %s", (_, advice, before, after) => {
    expect(regressionsOf(before, after)[0]?.firstAdvice).toBe(advice);
  });

  const recovered = exited("Error", 10, 240);

  test("a pod that had recovered from a crash halts only beside one that still runs", () => {
    const pair = daemons(recovered, { ...recovered, ...onW2 });
    expect(regressionsOf(pair, daemons(down, { ...recovered, ...onW2 }))).toHaveLength(1);
    expect(regressionsOf({ pods: [recovered] }, { pods: [down] })).toEqual([]);
    expect(
      findWorsened(baselineOf({ pods: [recovered] }), readingOf({ pods: [down] })),
    ).toHaveLength(1);
  });

  test("a pod that recovers from a crash during the rollout stays known to work", () => {
    const baseline = refreshBaseline(baselineOf({ pods: [up] }), readingOf({ pods: [recovered] }));
    expect(findRegressions(baseline, readingOf({ pods: [down] }))).toHaveLength(1);
  });

  test.each<[string, boolean, PodState[]]>([
    ["has been Ready for a minute", false, [{ since: ago(60) }]],
    ["has not replaced the old pod yet", false, [{ since: ago(9000) }, { ...down, since: ago(5) }]],
    ["has been Ready for six minutes", true, [{ since: ago(360) }]],
  ])("an update that %s is known to work: %s", (_, expected, pods) => {
    const seen = readingOf(updated({ desired: 1, pods }));
    const baseline = refreshBaseline(baselineOf({ pods: [up] }), seen);
    const regressions = findRegressions(baseline, readingOf(updated({ pods: [down] })));
    expect(regressions.length > 0).toBe(expected);
  });

  test("a DaemonSet may leave a node that only got a new config", () => {
    const changes = [{ ...upgradeOfW1, kind: "config" } as const];
    const baseline = { ...baselineOf(daemons(up, onW2)), changes };
    expect(findRegressions(baseline, readingOf(daemons(onW2)))).toEqual([]);
  });

  test("an update does not lift a halt while the workload still fails on w1", () => {
    const regressions = severitiesOf(regressionsOf({ pods: [up] }, { pods: [down] }));
    const baseline = { ...baselineOf({ pods: [up] }), regressions };
    expect(findRegressions(baseline, readingOf(updated({ pods: [down] })))).toHaveLength(1);
  });

  test("an updated workload that works nowhere is listed as worse than before", () => {
    const after = readingOf(updated({ pods: [down] }));
    expect(findWorsened(baselineOf({ pods: [up] }), after)).toHaveLength(1);
  });

  test("a pod that is Ready between two crashes has made progress", () => {
    const remainingWith = (pod: PodState) =>
      regressionsOf({ pods: [up] }, { pods: [pod] })[0]?.remaining;
    expect([down, exited("Error", 270, 30)].map(remainingWith)).toEqual([1, 0]);
  });

  test("a container that has just crashed for the first time is not starting", () => {
    const terminated = { reason: "Error", exitCode: 1, startedAt: ago(9), finishedAt: ago(1) };
    const startOf = (container: ContainerStatus) =>
      regressionsOf({ pods: [up] }, { pods: [{ ...down, since: ago(10), container }] })[0]
        ?.startingSince;
    expect([{}, { state: { terminated } }].map(startOf)).toEqual([now - 10, undefined]);
  });

  test.each([
    [["w1"], goBack],
    [["w2"], wait],
    [["w1", "w2"], goBack],
  ])("faults of %j get the first advice: %s", (hostnames, advice) => {
    const faults = hostnames.map((hostname) => fault(hostname, "kubelet"));
    expect(firstAdviceFor(findRegressions(baselineOf(), healthOf({ faults })))).toBe(advice);
  });

  describe("a pod of another controller that fails", () => {
    function regressionsWith(kind: string, edit: { restartPolicy?: string; labels?: object } = {}) {
      const { restartPolicy = "Always", labels } = edit;
      const readingWith = (state: PodState) => {
        const { metadata, spec, status } = podOf(kind as Kind, "shop", 0, state);
        const pod = { metadata: { ...metadata, labels }, spec: { ...spec, restartPolicy }, status };
        return healthOf({ workloads: { ...objectsOf([]), pods: [pod as Pod] } });
      };
      return findRegressions(baselineFor(undefined, readingWith(up)), readingWith(down));
    }

    test("is a regression, and has a name", () => {
      const names = regressionsWith("ReplicaSet").map(nameOfFault);
      expect(names).toEqual(["controller/apps/shop=1"]);
      expect(names.every(isName)).toBe(true);
    });

    test("cannot put another namespace into that name", () => {
      expect(regressionsWith("X/kube-system").map(nameOfFault)).toEqual(["controller/apps/shop=1"]);
    });

    test.each([
      ["runs to completion", "Workflow", { restartPolicy: "Never" }],
      ["is a static pod", "Node", {}],
      ["belongs to CloudNativePG", "Cluster", { labels: { "cnpg.io/cluster": "shop" } }],
      ["poses as an APIService, and so would have no name", "APIService", {}],
    ])("is no regression if it %s", (_, kind, edit) => {
      expect(regressionsWith(kind, edit)).toEqual([]);
    });
  });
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
