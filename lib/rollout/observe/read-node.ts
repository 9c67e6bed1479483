/** Reads all of one node's conditions at once, for comparisons and for `phoebe status`. */

import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import type { MachineStatus, Service, StaticPod } from "../../clients/talos/api.ts";
import { RetryableError } from "../../util/errors.ts";
import type { ReadContext } from "../model/context.ts";
import { isControlPlane, type NodeRef } from "../model/declared.ts";
import { attempt, orUnknown } from "../model/wait.ts";
import { controllerCondition, keepFailing } from "./controllers.ts";
import { type Condition, condition, failing, nodeSubject, requestFailed } from "../model/conditions.ts";
import {
  componentsCondition,
  machineConditions,
  readyCondition,
  serviceConditions,
} from "./node-conditions.ts";

/**
 * Reads a node's conditions with at most four parallel Talos calls. Unlike `checkNode`, it does not
 * stop at the first that is not True. No message quotes a component, so all are safe to store.
 *
 * Talos's checks, single pods and controllers are only listed while they fail. A call without an
 * answer adds `Reachable` as Unknown, so a missing condition proves nothing while that is listed.
 *
 * @param kubeNode - Its Node. Without one, `NodeReady` is Unknown.
 */
export async function readNodeConditions(
  context: ReadContext,
  node: NodeRef,
  kubeNode: KubernetesNode | undefined,
): Promise<Condition[]> {
  const reads = [readServiceConditions(context, node), readControllerConditions(context, node)];
  if (isControlPlane(node))
    reads.push(
      context.talos.staticPods(node.address).then((pods) => [podsListedCondition(node, pods)]),
    );

  const answers = await Promise.all(reads.map(attempt));
  const error = answers.find((answer) => answer instanceof RetryableError);
  return [
    condition(nodeSubject(node), "Reachable", error && requestFailed(error.message)),
    ...answers.flatMap((answer) => (answer instanceof RetryableError ? [] : answer)),
    readyCondition(node, kubeNode),
  ];
}

/** Reads Talos's own checks, and each service's conditions. It throws if a call fails. */
export async function readServiceConditions({ talos }: ReadContext, node: NodeRef) {
  const [machines, services] = await Promise.all([
    talos.machineStatuses([node.address]),
    talos.services(node.address),
  ]);
  return [
    ...machines.flatMap((machine) => talosConditions(node, machine)),
    ...allServiceConditions(node, services),
  ];
}

/**
 * Builds the conditions that decide whether a node needs a repair. An extension without a config
 * keeps Talos in the stage `booting` indefinitely, although the node runs its pods as usual.
 */
export async function readMachineConditions(
  { talos }: ReadContext,
  node: NodeRef,
  machine: MachineStatus,
): Promise<Condition[]> {
  const conditions = machineConditions(node, machine);
  if (failing(conditions).length === 0) return conditions;

  const services = failing(allServiceConditions(node, await talos.services(node.address)));
  if (services.length === 0 || !services.every(isAboutExtension)) return conditions;
  return machineConditions(node, {
    stage: machine.stage === "booting" ? "running" : machine.stage,
    unmetConditions: machine.unmetConditions.filter(({ name }) => name !== "services"),
  });
}

/** Reads what decides whether a node is repaired before its upgrade, and before which others. */
export async function readCauses(
  context: ReadContext,
  node: NodeRef,
  state: { isUnhealthy: boolean; joined: boolean | undefined; awaitsUpgrade: boolean },
): Promise<Condition[]> {
  const { talos } = context;
  if (state.joined === false) {
    if (!state.isUnhealthy || !state.awaitsUpgrade) return [];
    const failures = await orUnknown(talos.componentFailures(node.address, node.role));
    return [componentsCondition(node, failures)];
  }
  if (!isControlPlane(node)) return [];
  if (!state.isUnhealthy) return (await orUnknown(readControllerConditions(context, node))) ?? [];
  const services = await orUnknown(talos.services(node.address));
  return ["etcd", "kubelet"].flatMap((name) => serviceConditions(node, name, services));
}

/** Whether a condition is about the service of a system extension. */
export const isAboutExtension = ({ subject }: Condition) =>
  subject.part?.startsWith("ext-") ?? false;

/** Lists the controllers that keep failing. It throws if the call fails. */
export async function readControllerConditions({ talos, clock }: ReadContext, node: NodeRef) {
  const failures = keepFailing(await talos.controllerFailures(node.address), clock.now());
  return failures.map((failure) => controllerCondition(node, failure));
}

/**
 * Talos sums up all services in one check, and all static pods in another. Each gets a condition of
 * its own here, so that an old fault of one does not hide a new fault of another.
 */
function talosConditions(node: NodeRef, { stage, unmetConditions }: MachineStatus): Condition[] {
  const others = unmetConditions.filter(({ name }) => name !== "services" && name !== "staticPods");
  const pods = unmetConditions
    .filter(({ name }) => name === "staticPods")
    .flatMap(({ reason }) => reason.split(", "));
  return [
    ...machineConditions(node, { stage, unmetConditions: others }),
    ...pods.map((problem) =>
      condition(nodeSubject(node, podNameIn(problem, node)), "StaticPodReady", {
        reason: "NotReady",
        message: `its pod ${problem.replace(" ", " is ")}`,
      }),
    ),
  ];
}

/** `kube-apiserver` in "kube-system/kube-apiserver-c1 not ready". */
const podNameIn = (problem: string, { hostname }: NodeRef) =>
  problem.split(" ")[0]?.split("/").at(-1)?.split(`-${hostname}`)[0];

/** Only the kubelet and etcd must exist. Another service may finish, or have no health check. */
function allServiceConditions(node: NodeRef, services: readonly Service[]): Condition[] {
  const required = isControlPlane(node) ? ["kubelet", "etcd"] : ["kubelet"];
  const others = services
    .filter(
      ({ name, state }) => !required.includes(name) && !["Finished", "Skipped"].includes(state),
    )
    .map((service) => ({ ...service, healthy: service.state === "Running" && !service.failing }));
  return [
    ...required.flatMap((name) => serviceConditions(node, name, services)),
    ...others.flatMap(({ name }) => serviceConditions(node, name, others)),
  ];
}

/** Talos's own check passes if it could not render any pod. */
const podsListedCondition = (node: NodeRef, pods: readonly StaticPod[]) =>
  condition(
    nodeSubject(node),
    "StaticPodReady",
    pods.length === 0 && { reason: "NotListed", message: "it has no control plane pods" },
  );
