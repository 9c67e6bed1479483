/** Reads one node's conditions. It neither waits nor changes anything. See health.ts. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import {
  changedOsSettings,
  findIneffectiveSettings,
  type IneffectiveSetting,
  osSettingKindsIn,
} from "../../machine-config/os-settings.ts";
import { RetryableError } from "../../util/errors.ts";
import type { ReadContext } from "../model/context.ts";
import { isControlPlane, type NodeRef } from "../model/declared.ts";
import {
  hasRebooted,
  type Inventory,
  pendingChangeOf,
  requiredOsSettingsOf,
} from "../model/node-state.ts";
import { attempt } from "../model/wait.ts";
import { hasCni } from "./cni.ts";
import {
  type Condition,
  condition,
  nodeSubject,
  type Reading,
  readStages,
  type Stages,
  type Tolerance,
} from "../model/conditions.ts";
import { anyApiServer, getNode, isNodeReady, listPodsOn, readyApiServer } from "./kubernetes.ts";
import {
  inventoryCondition,
  osSettingCondition,
  readyCondition,
  registrationCondition,
  resourcesOf,
  staticPodConditions,
} from "./node-conditions.ts";
import { readServiceConditions } from "./read-node.ts";

/** A healthy node's Node object, and the API server that it was read from. */
export interface HealthyNode {
  readonly api: KubernetesClient;
  readonly kubeNode: KubernetesNode;
}

/**
 * Reads the conditions that do not depend on a config, up to the first that is not True: Talos, the
 * services, the static pods, the Node, and that a reboot lost no hardware.
 */
export function checkNode(
  context: ReadContext,
  node: NodeRef,
  tolerates?: Tolerance,
): Promise<Reading<HealthyNode>> {
  return readStages(nodeSubject(node), nodeStages(context, node), tolerates);
}

/**
 * Like `checkNode`. If the Node is annotated with an unfinished change, it also reads the volumes,
 * kernel modules and sysctls that the annotation requires.
 */
export async function checkNodeAndSettings(
  context: ReadContext,
  node: NodeRef,
  tolerates?: Tolerance,
): Promise<readonly Condition[]> {
  async function* stages(): Stages<void> {
    const healthy = yield* nodeStages(context, node);
    const required = healthy ? requiredOsSettingsOf(healthy.kubeNode) : [];
    if (required.length === 0) return;

    const { active } = await context.talos.configs(node.address);
    yield (await readIneffectiveSettings(context, node, active))
      .filter(({ id }) => required.includes(id))
      .map((setting) => osSettingCondition(node, setting));
  }
  return (await readStages(nodeSubject(node), stages(), tolerates)).conditions;
}

/** `MachineStatus` is not enough: it is "ready" during a shutdown, and before static pods exist. */
async function* nodeStages(context: ReadContext, node: NodeRef): Stages<HealthyNode> {
  const { talos } = context;
  const { address } = node;
  yield await readServiceConditions(context, node);

  const own = isControlPlane(node) ? await attempt(readyApiServer(context, address)) : undefined;
  if (own instanceof RetryableError) {
    // If no other API server answers either, the fault may be this computer's network.
    if (context.cluster.controlPlane.length > 1) await anyApiServer(context);
    yield condition(nodeSubject(node), "ApiServerReady", {
      reason: "NotReady",
      message: own.message,
    });
  }
  const api = own && !(own instanceof RetryableError) ? own : await anyApiServer(context);
  const [kubeNode, bootId] = await Promise.all([getNode(api, node), talos.bootId(address)]);
  yield registrationCondition(node, kubeNode, bootId);
  if (!kubeNode) return undefined;

  if (isControlPlane(node)) {
    const [wanted, pods] = await Promise.all([
      talos.staticPods(address),
      listPodsOn(api, kubeNode.metadata.name),
    ]);
    yield staticPodConditions(node, kubeNode, wanted, pods);
  }
  if (isNodeReady(kubeNode) || (await hasCni(api))) yield readyCondition(node, kubeNode);
  if (hasRebooted(kubeNode)) {
    const before = pendingChangeOf(kubeNode)?.inventory as Inventory;
    yield inventoryCondition(node, before, { kubeNode, disks: await talos.disks(address) });
  }
  return { api, kubeNode };
}

/**
 * Reads what identifies the current run of the machine, of each service and of each static pod. A
 * value changes with a restart. The keys are the parts' names, and empty for the machine.
 */
export async function readStarts(
  { talos }: ReadContext,
  { address }: NodeRef,
  { api, kubeNode }: HealthyNode,
): Promise<Record<string, string>> {
  const { name } = kubeNode.metadata;
  const [services, pods] = await Promise.all([talos.serviceStarts(address), listPodsOn(api, name)]);
  const staticPods = pods
    .filter(({ metadata }) => metadata.annotations?.["kubernetes.io/config.mirror"])
    .map(({ metadata, status }) => [
      metadata.name.replace(`-${name}`, ""),
      (status.containerStatuses ?? []).map(({ restartCount }) => restartCount).join(),
    ]);
  return { "": kubeNode.status.nodeInfo.bootID, ...services, ...Object.fromEntries(staticPods) };
}

/**
 * Lists what a node must have again after a reboot.
 *
 * @param options.config - Its active config.
 * @param options.replacedOsSettings - The IDs of settings that may stop working, because a config
 *   change after the reboot removes or replaces them.
 */
export async function takeInventory(
  context: ReadContext,
  node: NodeRef,
  kubeNode: KubernetesNode,
  options: { config: string; replacedOsSettings?: readonly string[] },
): Promise<Inventory> {
  const { config, replacedOsSettings = [] } = options;
  const ineffective = await readIneffectiveSettings(context, node, config);
  const exempt = [...ineffective.map(({ id }) => id), ...replacedOsSettings];
  return {
    bootId: kubeNode.status.nodeInfo.bootID,
    disks: await context.talos.disks(node.address),
    resources: resourcesOf(kubeNode),
    osSettings: changedOsSettings("", config).filter((id) => !exempt.includes(id)),
  };
}

/** The settings of a config that Talos accepted, but has not carried out. */
export async function readIneffectiveSettings(
  { talos }: ReadContext,
  node: NodeRef,
  config: string,
): Promise<IneffectiveSetting[]> {
  const kinds = osSettingKindsIn(config);
  return kinds.length > 0
    ? findIneffectiveSettings(config, await talos.osSettings(node.address, kinds))
    : [];
}
