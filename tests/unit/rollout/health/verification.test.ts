/** What fails a node after a change, and when its config is then rolled back. */
import { expect, test } from "vitest";
import { decideRollback, type FailedConfig } from "../../../../lib/rollout/health/rollback.ts";
import { findFaults, selectEarlierFaults } from "../../../../lib/rollout/health/verification.ts";
import {
  type Condition,
  type ConditionType,
  condition,
  nodeSubject,
} from "../../../../lib/rollout/model/conditions.ts";

const fault = (type: ConditionType, part?: string) =>
  condition(nodeSubject({ hostname: "n1" }, part), type, { reason: "", message: "" });
const unknown = (each: Condition): Condition => ({ ...each, status: "Unknown" });
const readingWith = (...faults: Condition[]) => ({ bootId: "1", configId: "old", faults });

const kubelet = fault("ServiceHealthy", "kubelet");
const kubeletLoop = fault("ComponentsStart", "kubelet");
const extension = fault("ServiceRunning", "ext-ups");
const apiServer = fault("ApiServerReady", "kube-apiserver");

test.each([
  ["an extension", "controlplane", "reboot", extension, false],
  ["a kubelet", "worker", "restart", kubelet, false],
  ["a kubelet", "worker", "reboot", kubelet, true],
  ["a kubelet", "controlplane", "restart", kubelet, true],
  ["a kubelet", "controlplane", "label", kubelet, false],
  ["a crash loop", "worker", "restart", kubeletLoop, true],
  ["an unread Node", "worker", "restart", unknown(fault("NodeReady")), true],
  ["an unread Node", "worker", "label", unknown(fault("NodeReady")), false],
] as const)("the old fault of %s on a %s fails a %s", (_, role, change, old, fails) => {
  const earlier = selectEarlierFaults(
    { role },
    { hasRebooted: change === "reboot", affectsNoService: change === "label" },
  );
  const faults = findFaults([old], { before: readingWith(old), earlier, allow: [] });
  expect(faults.length > 0).toBe(fails);
});

test.each([
  ["k8s.ManifestApplyController", 0],
  ["k8s.RenderConfigsStaticPodController", 1],
])("a new node whose %s fails has %i faults", (controller, count) => {
  const options = {
    before: { ...readingWith(), isNew: true },
    earlier: "inessential",
    allow: [],
  } as const;
  expect(findFaults([fault("ControllerHealthy", controller)], options)).toHaveLength(count);
});

test("an old fault excuses only its own part", () => {
  const others = [fault("Stable", "ext-ups"), fault("Stable", "ext-other"), kubeletLoop];
  const before = readingWith(extension, kubelet);
  expect(findFaults(others, { before, earlier: "all", allow: [] })).toEqual(others.slice(1));
});

const leader = condition({ kind: "control plane", name: "kube-scheduler" }, "LeaderElected", {
  reason: "",
  message: "",
});

test.each<[string, Partial<FailedConfig>, string]>([
  ["a condition that was True", { faults: [extension] }, "roll-back"],
  ["a condition that is Unknown", { faults: [unknown(apiServer)] }, "not-this-node"],
  [
    "the only API server's silence",
    { faults: [unknown(apiServer)], isOnlyControlPlaneNode: true },
    "roll-back",
  ],
  ["a fault of the cluster", { faults: [leader] }, "not-this-node"],
  ["the repair of an outage", { faults: [extension], wasApiDown: true }, "api-was-down"],
  [
    "another fault of a broken node",
    { before: readingWith(kubelet), faults: [extension] },
    "was-broken",
  ],
  [
    "a new crash loop of a broken node",
    { before: readingWith(kubelet), faults: [kubeletLoop] },
    "roll-back",
  ],
  [
    "the fault of a part while another part had the same",
    { before: readingWith(extension), faults: [fault(extension.type, "ext-other")] },
    "roll-back",
  ],
  ["an old crash loop", { before: readingWith(kubeletLoop), faults: [kubeletLoop] }, "was-broken"],
  [
    "the crash loop of a pod that was not ready",
    {
      before: readingWith(fault("StaticPodReady", "kube-apiserver")),
      faults: [fault("ComponentsStart", "kube-apiserver")],
    },
    "was-broken",
  ],
  [
    "a config that no reading has seen",
    { faults: [extension], previousConfigId: "other" },
    "was-unverified",
  ],
])("%s decides the rollback", (_, differences, expected) => {
  const failed = {
    hostname: "n1",
    before: readingWith(),
    previousConfigId: "old",
    faults: [],
    wasApiDown: false,
    isOnlyControlPlaneNode: false,
  };
  expect(decideRollback({ ...failed, ...differences })).toBe(expected);
});
