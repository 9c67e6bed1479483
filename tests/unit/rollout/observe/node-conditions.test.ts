import { expect, test } from "vitest";
import type { KubernetesNode, Pod } from "../../../../lib/clients/kubernetes/types.ts";
import type { MachineStatus, Service } from "../../../../lib/clients/talos/api.ts";
import {
  componentCondition,
  configCondition,
  hardwareConditions,
  kubeletVersionCondition,
  machineConditions,
  osSettingCondition,
  readyCondition,
  registrationCondition,
  restartingServiceConditions,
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

test.each<[Service[], string, string]>([
  [[service("etcd", "Running", true)], "True", "True"],
  [[service("etcd", "Running")], "True", "False Running"],
  [[service("etcd", "Stopping", true)], "False Stopping", "True"],
  [[service("kubelet", "Running", true)], "False not started", "False not started"],
])("with the services %j, etcd runs: %s, and is healthy: %s", (services, ...expected) => {
  const etcd = serviceConditions(node, services).filter(({ subject }) => subject.part === "etcd");
  expect(etcd.map(outcomeOf)).toEqual(expected);
});

test("a component's error is kept out of its message", () => {
  expect(componentCondition(node, { component: "kubelet", error: "hunter2" }).message).toBe(
    "kubelet failed",
  );
});

test.each([
  ["started with the boot", "ext-ups", 5, 100, false],
  ["has just restarted", "ext-ups", 990, 1000, true],
  ["restarted an hour ago", "ext-ups", 990, 4600, false],
  ["stopped between the two requests", "ext-ups", undefined, 1000, true],
  ["is the kubelet", "kubelet", 990, 1000, false],
])("a service that %s counts as restarting (%#)", (_, name, startedAt, now, expected) => {
  const at = (seconds: number) => new Date(seconds * 1000).toISOString();
  const starts = { machined: at(0), ...(startedAt && { [name]: at(startedAt) }) };
  const found = restartingServiceConditions(node, [service(name, "Running")], starts, now);
  expect(found.length > 0).toBe(expected);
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

const wanted = [{ namespace: "kube-system", name: "kube-scheduler", versions: { config: "2" } }];
const scheduler = (config: string, status: string) =>
  pod(
    { namespace: "kube-system", name: "kube-scheduler-c1", annotations: { config } },
    ready(status),
  );
const betweenCrashes = scheduler("2", "True");
const [startedAt, finishedAt] = [0, 15_000].map((time) => new Date(time).toISOString());
const state = { running: { startedAt: finishedAt } };
const container = { restartCount: 3, state, lastState: { terminated: { startedAt, finishedAt } } };
Object.assign(betweenCrashes.status, { containerStatuses: [container] });
test.each([
  ["True", wanted, [scheduler("2", "True")]],
  ["False NotReady", wanted, [scheduler("2", "False")]],
  ["False Outdated", wanted, [scheduler("1", "True")]],
  ["False Outdated", wanted, []],
  ["False CrashLoop", wanted, [betweenCrashes]],
])("StaticPodReady can be %s", (expected, rendered, pods) => {
  expect(staticPodConditions(node, kubeNode(), rendered, pods, 25).map(outcomeOf)).toEqual([
    expected,
  ]);
});

test.each([
  ["has everything again", {}, []],
  ["lacks a disk", { disks: {} }, ["disk/serial"]],
  ["has no GPU left", { resources: [] }, ["gpu"]],
])("a node that %s has one condition for each lost part", (_, change, expected) => {
  const before = { disks: { serial: "sdb" }, resources: ["gpu"] };
  const found = hardwareConditions(node, before, { ...before, ...change });
  expect(found.map(({ subject }) => subject.part)).toEqual(expected);
});

test.each([true, false])(
  "an ineffective setting (isPermanent: %s) hides Talos's error",
  (isPermanent) => {
    const found = osSettingCondition(node, {
      id: "volume data",
      error: "key hunter2",
      isPermanent,
    });
    expect([found.message, !!found.isPermanent]).toEqual([
      "its volume data does not work",
      isPermanent,
    ]);
  },
);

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
