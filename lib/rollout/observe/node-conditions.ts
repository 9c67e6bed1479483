/** Pure functions that build a node's conditions. model/conditions.ts lists them. */

import type { KubernetesNode, Pod } from "../../clients/kubernetes/types.ts";
import type { MachineStatus, Service, StaticPod } from "../../clients/talos/api.ts";
import type { ComponentError } from "../../clients/talos/diagnostics.ts";
import { versionIn } from "../../machine-config/kubernetes-versions.ts";
import type { IneffectiveSetting } from "../../machine-config/os-settings.ts";
import { changedPathsOf, changesBetween } from "../../machine-config/parse.ts";
import { crashMemorySeconds } from "../../util/crash-loop.ts";
import type { Fault } from "../model/conditions.ts";
import {
  type Condition,
  condition,
  isEssential,
  isExtension,
  nodeSubject,
} from "../model/conditions.ts";
import type { NodeRef } from "../model/declared.ts";
import { isControlPlane } from "../model/declared.ts";
import { nodeNameOf } from "../model/node-names.ts";
import { isCrashLooping, isPodReady } from "../model/pods.ts";
import type { Hardware } from "../model/reading.ts";
import { isNodeReady } from "./kubernetes.ts";

/**
 * `MachineRunning`, and Talos's own unmet conditions. Talos sums up all services in one of them,
 * and all static pods in another. Each gets a condition of its own, so that an old fault of one
 * does not hide a new fault of another. Readiness is read from Kubernetes instead.
 *
 * An extension that waits for its config keeps Talos in the stage `booting`, although the node runs
 * its pods as usual. That is a fault of the extension alone.
 */
export function machineConditions(
  node: NodeRef,
  { stage, unmetConditions }: MachineStatus,
  services: readonly Service[] = [],
): Condition[] {
  const unmetChecks = unmetConditions.flatMap(({ name, reason }) => {
    if (name === "nodeReady" || name === "services") return [];
    const fault = { reason, message: `${name}: ${reason}` };
    if (name !== "staticPods") return condition(nodeSubject(node, name), "TalosCheckPassed", fault);
    return reason.split(", ").map((problem) =>
      condition(nodeSubject(node, podNameIn(problem, node)), "StaticPodReady", {
        reason: "NotReady",
        message: `its pod ${problem.replace(" ", " is ")}`,
      }),
    );
  });
  const awaitsExtension =
    stage === "booting" &&
    services.some(({ name, state }) => isExtension(name) && state === "Waiting");
  const fault = stage !== "running" &&
    !awaitsExtension && { reason: stage, message: `it is ${stage}` };
  return [condition(nodeSubject(node), "MachineRunning", fault), ...unmetChecks];
}

/** `kube-apiserver` in "kube-system/kube-apiserver-c1 not ready". */
const podNameIn = (problem: string, node: NodeRef) =>
  problem
    .split(" ")[0]
    ?.split("/")
    .at(-1)
    ?.split(`-${nodeNameOf(node)}`)[0];

/**
 * `ServiceRunning` and `ServiceHealthy` for each service. Only the kubelet and etcd must exist.
 * Another service may finish, or have no health check.
 */
export function serviceConditions(
  node: NodeRef,
  services: readonly Service[],
  machine?: MachineStatus,
): Condition[] {
  const required = isControlPlane(node) ? ["kubelet", "etcd"] : ["kubelet"];
  const all: Service[] = [
    ...required.map(
      (name) =>
        services.find((each) => each.name === name) ?? {
          name,
          state: "not started",
          healthy: false,
        },
    ),
    ...services
      .filter(({ name, state }) => !required.includes(name) && !hasEnded(state))
      .map((each) => ({ ...each, healthy: each.state === "Running" && !each.failing })),
  ];
  return all.flatMap((service) => {
    const { name, state, healthy } = service;
    const fault = serviceFault(service, machine?.stage === "booting");
    return [
      condition(nodeSubject(node, name), "ServiceRunning", state !== "Running" && fault),
      condition(nodeSubject(node, name), "ServiceHealthy", !healthy && fault),
    ];
  });
}

/**
 * Talos ends its boot once every service has started, and reboots if that takes 70 minutes.
 *
 * @see `StartAllServices` and `BootTimeout` in Talos's v1alpha1_sequencer_tasks.go
 */
function serviceFault({ name, state, lastEvent = "" }: Service, isBooting: boolean): Fault {
  const message = `its ${name} is unhealthy (${state})`;
  if (!isExtension(name) || !lastEvent.startsWith("Waiting for "))
    return { reason: state, message };
  return {
    reason: lastEvent === "Waiting for extension service config" ? "Unconfigured" : state,
    message: isBooting
      ? `its ${name} keeps it from finishing its boot, so Talos reboots it after 70 minutes`
      : message,
    error: lastEvent,
  };
}

const hasEnded = (state: string) => state === "Finished" || state === "Skipped";

/** Services that start within this time of the first one have started with the boot. */
const bootSeconds = 60;

/**
 * `Stable`, which is False, for each inessential service that has restarted in the last ten minutes,
 * or is between two runs. The kubelet is left out, because many edits restart it.
 *
 * @param starts - When each running service started, in RFC 3339 format.
 * @param now - Seconds since the Unix epoch.
 */
export function restartingServiceConditions(
  node: NodeRef,
  services: readonly Service[],
  starts: Readonly<Record<string, string>>,
  now: number,
): Condition[] {
  const startOf = (name: string) => Date.parse(starts[name] ?? "") / 1000;
  const bootedAt = Math.min(...Object.keys(starts).map(startOf));
  const hasRestarted = (name: string) =>
    !(name in starts) || startOf(name) > Math.max(bootedAt + bootSeconds, now - crashMemorySeconds);
  return services
    .filter(({ name, state }) => !hasEnded(state) && hasRestarted(name))
    .map(({ name }) => restartCondition(node, name))
    .filter((fault) => !isEssential(fault));
}

/** `ComponentsStart`, which is False. */
export const componentCondition = (node: NodeRef, { component, error }: ComponentError) =>
  condition(nodeSubject(node, component), "ComponentsStart", {
    reason: "CannotStart",
    message: `${component} failed`,
    isFinal: true,
    error,
  });

/** `NodeRegistered`. After a reboot, a Node keeps the previous boot's status for a while. */
export function registrationCondition(
  node: NodeRef,
  kubeNode: KubernetesNode | undefined,
  bootId = kubeNode?.status.nodeInfo.bootID,
): Condition {
  const fault = kubeNode
    ? kubeNode.status.nodeInfo.bootID !== bootId && {
        reason: "PreviousBoot",
        message: "its Node has not reported since the boot",
      }
    : { reason: "NoNode", message: "it has no Kubernetes Node" };
  return condition(nodeSubject(node), "NodeRegistered", fault);
}

/**
 * `NodeReady`. It is Unknown without a Node. Kubernetes's own status Unknown counts as False: it is
 * a report that the kubelet has gone silent.
 */
export function readyCondition(node: NodeRef, kubeNode: KubernetesNode | undefined): Condition {
  const subject = nodeSubject(node);
  if (!kubeNode) {
    const message = "its Node could not be read";
    return condition(subject, "NodeReady", { status: "Unknown", reason: "NoNode", message });
  }
  const ready = kubeNode.status.conditions?.find(({ type }) => type === "Ready");
  return condition(
    subject,
    "NodeReady",
    !isNodeReady(kubeNode) && {
      reason: ready?.status === "False" ? "KubeletNotReady" : "KubeletSilent",
      message: `its Node is NotReady: ${ready?.message || "it has not reported yet"}`,
    },
  );
}

/** `StaticPodReady`. Talos's own check passes if it could not render any pod. */
export const podsListedCondition = (node: NodeRef, pods: readonly StaticPod[]) =>
  condition(
    nodeSubject(node),
    "StaticPodReady",
    pods.length === 0 && { reason: "NotListed", message: "it has no control plane pods" },
  );

/**
 * `StaticPodReady` for each pod that Talos has rendered.
 *
 * @param pods - The pods on the node.
 * @param now - Seconds since the Unix epoch.
 */
export function staticPodConditions(
  node: NodeRef,
  kubeNode: KubernetesNode,
  wanted: readonly StaticPod[],
  pods: readonly Pod[],
  now: number,
): Condition[] {
  const faultOf = (staticPod: StaticPod): Fault | undefined => {
    const { name, versions } = staticPod;
    const pod = findMirrorPod(staticPod, kubeNode, pods);
    const isCurrent =
      pod &&
      Object.entries(versions).every(([key, value]) => pod.metadata.annotations?.[key] === value);
    if (!isCurrent)
      return { reason: "Outdated", message: `${name} does not run with its new config yet` };
    if (isCrashLooping(pod, now))
      return { reason: "CrashLoop", message: `${name} is crash-looping: see its logs` };
    return isPodReady(pod) ? undefined : { reason: "NotReady", message: `${name} is not ready` };
  };
  return wanted.map((pod) =>
    condition(nodeSubject(node, pod.name), "StaticPodReady", faultOf(pod)),
  );
}

/** Finds a static pod among its node's pods. A tenant's pod can have the same name, elsewhere. */
export const findMirrorPod = (
  { namespace, name }: Pick<StaticPod, "namespace" | "name">,
  kubeNode: KubernetesNode,
  pods: readonly Pod[],
) =>
  pods.find(
    ({ metadata }) =>
      metadata.namespace === namespace && metadata.name === `${name}-${kubeNode.metadata.name}`,
  );

/** The names of the resources that a Node offers, such as GPUs. */
export const resourcesOf = ({ status }: KubernetesNode) =>
  Object.entries(status.allocatable ?? {}).flatMap(([name, amount]) =>
    amount === "0" ? [] : [name],
  );

/** `HardwarePresent`, which is False, for each part that a node had before its reboot and lacks. */
export function hardwareConditions(node: NodeRef, before: Hardware, now: Hardware): Condition[] {
  const missing = (part: string, what: string) =>
    condition(nodeSubject(node, part), "HardwarePresent", {
      reason: "Missing",
      message: `since it rebooted it lacks ${what}`,
    });
  return [
    ...Object.entries(before.disks)
      .filter(([id]) => !now.disks[id])
      .map(([id, disk]) => missing(`disk/${id}`, `the disk ${disk}`)),
    ...before.resources
      .filter((name) => !now.resources.includes(name))
      .map((name) => missing(name, `the resource ${name}`)),
  ];
}

/** `OsSettingEffective`, which is False. */
export const osSettingCondition = (node: NodeRef, { id, error, final }: IneffectiveSetting) =>
  condition(nodeSubject(node, id), "OsSettingEffective", {
    reason: "Ineffective",
    message: `${id} has no effect`,
    ...(final && { isFinal: true }),
    error,
  });

/**
 * `Stable`, which is False, for each part that has restarted between two readings.
 *
 * @param before - What identifies each part's run, by its name. The machine's name is empty.
 */
export const restartConditions = (
  node: NodeRef,
  before: Readonly<Record<string, string>>,
  after: Readonly<Record<string, string>>,
): Condition[] =>
  Object.keys(before)
    .filter((part) => part in after && after[part] !== before[part])
    .map((part) => restartCondition(node, part));

const restartCondition = (node: NodeRef, part: string) =>
  condition(nodeSubject(node, part || undefined), "Stable", {
    reason: "Restarted",
    message: part ? `its ${part} keeps restarting` : "it keeps rebooting",
  });

/** `KubeletCurrent`. It is True for a config that names no version. */
export function kubeletVersionCondition(node: NodeRef, kubeNode: KubernetesNode, config: string) {
  const { kubeletVersion } = kubeNode.status.nodeInfo;
  const [running] = kubeletVersion.split("+");
  return condition(
    nodeSubject(node),
    "KubeletCurrent",
    running !== (versionIn(config, "kubelet") ?? running) && {
      reason: "OtherVersion",
      message: `its kubelet still runs ${kubeletVersion}`,
    },
  );
}

/** `ConfigActive`. Formatting is ignored. */
export function configCondition(node: NodeRef, active: string, expected: string): Condition {
  const differences = changesBetween(active, expected);
  return condition(
    nodeSubject(node),
    "ConfigActive",
    differences.length > 0 && {
      reason: "Differs",
      message: `its config differs in ${changedPathsOf(differences).join(", ")}`,
    },
  );
}
