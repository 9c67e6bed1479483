import { expect, test } from "vitest";
import type { KubernetesNode, Pod } from "../../../../lib/clients/kubernetes/types.ts";
import type { MachineStatus, Service } from "../../../../lib/clients/talos/api.ts";
import {
  componentsCondition,
  configCondition,
  inventoryCondition,
  kubeletVersionCondition,
  machineConditions,
  osSettingCondition,
  readyCondition,
  registrationCondition,
  serviceConditions,
  staticPodConditions,
} from "../../../../lib/rollout/observe/node-conditions.ts";
import { node, outcomeOf } from "./conditions.ts";

const kubeNode = (status: Partial<KubernetesNode["status"]> = {}): KubernetesNode => ({
  metadata: { name: "c1" },
  spec: {},
  status: { nodeInfo: { bootID: "boot-2", kubeletVersion: "v1.35.1+build" }, ...status },
});
const ready = (status: string) => ({ conditions: [{ type: "Ready", status }] });
const pod = (metadata: object, status: Pod["status"]): Pod => ({
  metadata: { name: "pod", namespace: "ns", ...metadata },
  spec: { containers: [] },
  status,
});
const machine = (stage: string, unmet: Record<string, string> = {}): MachineStatus => ({
  stage,
  unmetConditions: Object.entries(unmet).map(([name, reason]) => ({ name, reason })),
});
const service = (name: string, state: string, healthy = false) => ({ name, state, healthy });

test.each<[MachineStatus, string[]]>([
  [machine("running"), ["True"]],
  [machine("booting"), ["False booting"]],
  [machine("rebooting"), ["False rebooting"]],
  [machine("running", { nodeReady: "no CNI" }), ["True"]],
  [machine("running", { time: "not in sync" }), ["True", "False not in sync"]],
])("the machine status %j is %j", (status, expected) => {
  expect(machineConditions(node, status).map(outcomeOf)).toEqual(expected);
});

test.each<[Service[] | undefined, string, string]>([
  [[service("etcd", "Running", true)], "True", "True"],
  [[service("etcd", "Running")], "True", "False Running"],
  [[service("etcd", "Stopping", true)], "False Stopping", "True"],
  [[service("kubelet", "Running", true)], "False not started", "False not started"],
  [undefined, "Unknown RequestFailed", "Unknown RequestFailed"],
])("with the services %j, etcd runs: %s, and is healthy: %s", (services, ...expected) => {
  expect(serviceConditions(node, "etcd", services).map(outcomeOf)).toEqual(expected);
});

test.each([
  [[], "True"],
  [[{ component: "kubelet", error: "bad flag hunter2", instance: "1" }], "False CannotStart"],
  [undefined, "Unknown RequestFailed"],
])("with the failures %j, the components start: %s", (failures, expected) => {
  const found = componentsCondition(node, failures);
  expect(outcomeOf(found)).toBe(expected);
  expect(found.message).not.toContain("hunter2");
});

test.each([
  ["True", kubeNode(), "boot-2"],
  ["False PreviousBoot", kubeNode(), "boot-3"],
  ["False NoNode", undefined, "boot-2"],
])("NodeRegistered can be %s", (expected, found, bootId) => {
  expect(outcomeOf(registrationCondition(node, found, bootId))).toBe(expected);
});

test.each([
  ["True", kubeNode(ready("True"))],
  ["False KubeletNotReady", kubeNode(ready("False"))],
  ["False KubeletSilent", kubeNode(ready("Unknown"))],
  ["False KubeletSilent", kubeNode()],
  ["Unknown NoNode", undefined],
])("NodeReady can be %s", (expected, found) => {
  expect(outcomeOf(readyCondition(node, found))).toBe(expected);
});

const wanted = [{ name: "kube-scheduler", versions: { config: "2" } }];
const scheduler = (config: string, status: string) =>
  pod({ name: "kube-scheduler-c1", annotations: { config } }, ready(status));
test.each([
  ["True", wanted, [scheduler("2", "True")]],
  ["False NotReady", wanted, [scheduler("2", "False")]],
  ["False Outdated", wanted, [scheduler("1", "True")]],
  ["False Outdated", wanted, []],
  ["False NotListed", [], [scheduler("2", "True")]],
])("StaticPodReady can be %s", (expected, rendered, pods) => {
  expect(staticPodConditions(node, kubeNode(), rendered, pods).map(outcomeOf)).toEqual([expected]);
});

test.each([
  ["has everything again", {}, "True"],
  ["lacks a disk", { disks: {} }, "False Missing"],
  ["has no GPU left", { kubeNode: kubeNode({ allocatable: { gpu: "0" } }) }, "False Missing"],
])("the inventory of a node that %s", (_, change, expected) => {
  const disks = { serial: "sdb" };
  const before = { bootId: "boot-1", disks, resources: ["gpu"], osSettings: [] };
  const withGpu = kubeNode({ allocatable: { gpu: "1" } });
  const now = { kubeNode: withGpu, disks, ...change };
  expect(outcomeOf(inventoryCondition(node, before, now))).toBe(expected);
});

test.each([
  [true, "False Failed"],
  [false, "False Pending"],
])("an ineffective setting (final: %s) is %s, without Talos's error", (final, expected) => {
  const found = osSettingCondition(node, { id: "volume data", message: "key hunter2", final });
  expect(outcomeOf(found)).toBe(expected);
  expect(found.message).toBe("volume data has no effect");
});

const configWith = (version: string) =>
  `version: v1alpha1\nmachine:\n  kubelet:\n    image: ghcr.io/siderolabs/kubelet:${version}\n`;
test.each([
  [configWith("v1.35.1"), "True"],
  [configWith("v1.35.2"), "False OtherVersion"],
  ["version: v1alpha1\n", "True"],
])("with the config %j, the kubelet v1.35.1 is current: %s", (config, expected) => {
  expect(outcomeOf(kubeletVersionCondition(node, kubeNode(), config))).toBe(expected);
});

test.each([
  [`# A comment\n${configWith("v1.35.1")}`, "True"],
  [configWith("v1.35.2"), "False Differs"],
])("with the active config %j, ConfigActive is %s", (active, expected) => {
  expect(outcomeOf(configCondition(node, active, configWith("v1.35.1")))).toBe(expected);
});
