/** Pure functions that build a node's conditions. health.ts lists them, and who requires which. */

import type { KubernetesNode, Pod } from "../../clients/kubernetes/types.ts";
import type { MachineStatus, Service, StaticPod } from "../../clients/talos/api.ts";
import type { ComponentFailure } from "../../clients/talos/diagnostics.ts";
import { versionIn } from "../../machine-config/kubernetes-versions.ts";
import type { IneffectiveSetting } from "../../machine-config/os-settings.ts";
import { changedPathsOf, changesBetween } from "../../machine-config/parse.ts";
import type { NodeRef } from "../model/declared.ts";
import type { Inventory } from "../model/node-state.ts";
import { type Condition, condition, nodeSubject, requestFailed } from "../model/conditions.ts";
import { isNodeReady, isPodReady } from "./kubernetes.ts";

/**
 * `MachineRunning`, and `TalosCheckPassed` for each of Talos's own unmet conditions. The latter's
 * reason is Talos's, which names the services or pods that fail.
 */
export function machineConditions(
  node: NodeRef,
  { stage, unmetConditions }: MachineStatus,
): Condition[] {
  return [
    condition(
      nodeSubject(node),
      "MachineRunning",
      stage !== "running" && { reason: stage, message: `it is ${stage}` },
    ),
    ...unmetConditions
      // Readiness is checked through Kubernetes: without a CNI no Node can be Ready.
      .filter(({ name }) => name !== "nodeReady")
      .map(({ name, reason }) =>
        condition(nodeSubject(node, name), "TalosCheckPassed", {
          reason,
          message: `${name}: ${reason}`,
        }),
      ),
  ];
}

/** `ServiceRunning` and `ServiceHealthy`. Both are Unknown if `services` could not be read. */
export function serviceConditions(
  node: NodeRef,
  name: string,
  services: readonly Service[] | undefined,
): [running: Condition, healthy: Condition] {
  const { state = "not started", healthy } = services?.find((found) => found.name === name) ?? {};
  const fault = services
    ? { reason: state, message: `its ${name} is unhealthy (${state})` }
    : requestFailed("its services could not be read");
  const subject = nodeSubject(node, name);
  return [
    condition(subject, "ServiceRunning", state !== "Running" && fault),
    condition(subject, "ServiceHealthy", !healthy && fault),
  ];
}

/** `ComponentsStart`. It is Unknown if `failures` could not be read. */
export function componentsCondition(
  node: NodeRef,
  failures: readonly ComponentFailure[] | undefined,
): Condition {
  // The components' errors are left out, because they may quote secrets.
  const names = failures?.map(({ component }) => component).join(", ");
  const fault = failures
    ? failures.length > 0 && { reason: "CannotStart", message: `${names} cannot start` }
    : requestFailed("its components could not be read");
  return condition(nodeSubject(node), "ComponentsStart", fault);
}

/** `NodeRegistered`. After a reboot, a Node keeps the previous boot's status for a while. */
export function registrationCondition(
  node: NodeRef,
  kubeNode: KubernetesNode | undefined,
  bootId: string,
): Condition {
  const fault = kubeNode
    ? kubeNode.status.nodeInfo.bootID !== bootId && {
        reason: "PreviousBoot",
        message: "its Node has not reported since the boot",
      }
    : { reason: "NoNode", message: "it has no Node yet" };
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

/**
 * `StaticPodReady` for each pod that Talos has rendered.
 *
 * @param pods - The pods on the node.
 */
export function staticPodConditions(
  node: NodeRef,
  kubeNode: KubernetesNode,
  wanted: readonly StaticPod[],
  pods: readonly Pod[],
): Condition[] {
  if (wanted.length === 0) {
    const message = "Talos has not listed its static pods yet";
    return [condition(nodeSubject(node), "StaticPodReady", { reason: "NotListed", message })];
  }
  return wanted.map(({ name, versions }) => {
    const pod = pods.find(({ metadata }) => metadata.name === `${name}-${kubeNode.metadata.name}`);
    const isCurrent =
      pod &&
      Object.entries(versions).every(([key, value]) => pod.metadata.annotations?.[key] === value);
    const fault = isCurrent
      ? !isPodReady(pod) && { reason: "NotReady", message: `${name} is not ready` }
      : { reason: "Outdated", message: `${name} does not run with its new config yet` };
    return condition(nodeSubject(node, name), "StaticPodReady", fault);
  });
}

/** The names of the resources that a Node offers, such as GPUs. */
export const resourcesOf = ({ status }: KubernetesNode) =>
  Object.entries(status.allocatable ?? {}).flatMap(([name, amount]) =>
    amount === "0" ? [] : [name],
  );

/** `InventoryComplete`: compares what a node has now with what it had before its reboot. */
export function inventoryCondition(
  node: NodeRef,
  before: Inventory,
  now: { kubeNode: KubernetesNode; disks: Inventory["disks"] },
): Condition {
  const { kubeNode, disks } = now;
  const missing = [
    ...Object.entries(before.disks).flatMap(([id, disk]) =>
      disks[id] ? [] : [`the disk ${disk}`],
    ),
    ...before.resources
      .filter((name) => !resourcesOf(kubeNode).includes(name))
      .map((name) => `the resource ${name}`),
  ];
  const message = `since it rebooted it lacks ${missing.join(", ")}`;
  return condition(
    nodeSubject(node, "hardware"),
    "InventoryComplete",
    missing.length > 0 && { reason: "Missing", message },
  );
}

/**
 * `OsSettingEffective`, which is False. The reason is `Failed` if waiting will not help.
 *
 * @param message - The default leaves out Talos's error, which may quote a secret.
 */
export const osSettingCondition = (
  node: NodeRef,
  { id, final }: IneffectiveSetting,
  message = `${id} has no effect`,
) =>
  condition(nodeSubject(node, id), "OsSettingEffective", {
    reason: final ? "Failed" : "Pending",
    message,
  });

/** `Stable`, which is False, for each part that has restarted between two results of `readStarts`. */
export function restartConditions(
  node: NodeRef,
  before: Readonly<Record<string, string>>,
  after: Readonly<Record<string, string>>,
): Condition[] {
  return Object.keys(before)
    .filter((part) => part in after && after[part] !== before[part])
    .map((part) =>
      condition(nodeSubject(node, part || undefined), "Stable", {
        reason: "Restarted",
        message: part ? `its ${part} keeps restarting` : "it keeps rebooting",
      }),
    );
}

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
