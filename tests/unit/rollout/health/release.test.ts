import { describe, expect, test } from "vitest";
import type { KubernetesNode } from "../../../../lib/clients/kubernetes/types.ts";
import { judgeWorkload } from "../../../../lib/rollout/health/release.ts";
import { emptyBaseline } from "../../../../lib/rollout/model/baseline.ts";
import { downOnW2, podOf, up } from "./apps.ts";
import { now } from "./conditions.ts";

// Until the controller has seen a new template, the old pods look up to date.
test.each([
  [2, "True"],
  [1, "False"],
  [undefined, "False"],
])(
  "generation 2, with Ready pods and the observed generation %s, is rolled out: %s",
  (observedGeneration, status) => {
    const object = {
      metadata: { name: "web", namespace: "apps", uid: "web", generation: 2 },
      spec: { replicas: 1, template: {} },
      status: { observedGeneration },
    };
    const workload = {
      kind: "Deployment",
      object,
      pods: [podOf("Deployment", "web", 0, up)],
      outdated: [],
    };
    const scope = { peers: [], kubeNodes: [], baseline: emptyBaseline(now), now };
    expect(judgeWorkload(workload, scope)).toMatchObject({
      condition: { status },
      isUpdating: status === "False",
    });
  },
);

describe.each([
  ["lists w2 as down before the change", [{ nodeName: "w2" }]],
  ["is from version 0.2, and lists no faults", undefined],
])("if the release's record %s, a DaemonSet's update that waits for w2", (_, faults) => {
  const onW1 = podOf("DaemonSet", "cni", 1, up);
  const started = podOf("DaemonSet", "cni", 2, downOnW2);
  const neverStarted = { ...started, status: {} };
  const annotations = {
    "meta.helm.sh/release-namespace": "apps",
    "meta.helm.sh/release-name": "cni",
  };
  const object = {
    metadata: { name: "cni", namespace: "apps", uid: "cni", annotations },
    spec: { template: {} },
    status: { desiredNumberScheduled: 2 },
  };
  const baseline = {
    ...emptyBaseline(now),
    releases: [{ name: "apps/cni", templates: [], faults }],
  };

  test.each([
    ["is held if w2 went silent after it started the new pod", "Unknown", started, [], undefined],
    ["goes on if the silent w2 never started the new pod", "Unknown", neverStarted, [], onW1],
    ["goes on if the silent w2 still has the old pod", "Unknown", started, [started], onW1],
    ["goes on if w2 reports that it is still not Ready", "False", started, [], onW1],
  ])("%s", (_, status, onW2, outdatedOnW2, podToReplace) => {
    const w2: KubernetesNode = {
      metadata: { name: "w2" },
      spec: {},
      status: {
        nodeInfo: { bootID: "1", kubeletVersion: "v1.37.3" },
        conditions: [{ type: "Ready", status }],
      },
    };
    const { stuckAt } = judgeWorkload(
      { kind: "DaemonSet", object, pods: [onW1, onW2], outdated: [onW1, ...outdatedOnW2] },
      { peers: [], kubeNodes: [w2], baseline, now },
    );
    expect(stuckAt).toBe(podToReplace);
  });
});
