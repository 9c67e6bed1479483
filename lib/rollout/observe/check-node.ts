/** Reads one node's conditions. It neither waits nor changes anything. See health.ts. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import {
  changedOsSettings,
  findIneffectiveSettings,
  type IneffectiveSetting,
  osSettingKindsIn,
} from "../../machine-config/os-settings.ts";
import type { ReadContext } from "../model/context.ts";
import { isControlPlane, type NodeRef } from "../model/declared.ts";
import {
  hasRebooted,
  type Inventory,
  pendingChangeOf,
  requiredOsSettingsOf,
} from "../model/node-state.ts";
import { hasCni } from "./cni.ts";
import { type Condition, nodeSubject, type Reading, readStages, type Stages } from "./health.ts";
import {
  anyApiServer,
  getNode,
  isNodeReady,
  isPodReady,
  listPodsOn,
  readyApiServer,
} from "./kubernetes.ts";
import {
  containerIdOf,
  daemonSetOf,
  inventoryCondition,
  machineConditions,
  osSettingCondition,
  readyCondition,
  registrationCondition,
  resourcesOf,
  serviceConditions,
  staticPodConditions,
  withoutExtensions,
} from "./node-conditions.ts";

/** What a health check tolerates. */
export interface HealthOptions {
  /** Tolerates extension services that have not started, because they wait for their config. */
  readonly ignoreExtensions?: boolean;
}

/** A healthy node's Node object, and the API server that it was read from. */
interface HealthyNode {
  readonly api: KubernetesClient;
  readonly kubeNode: KubernetesNode;
}

/**
 * Reads the conditions that do not depend on a config, up to the first that is not True: Talos, the
 * services, the static pods, the Node, and that a reboot lost no hardware or DaemonSet pods.
 */
export function checkNode(
  context: ReadContext,
  node: NodeRef,
  options: HealthOptions = {},
): Promise<Reading<HealthyNode>> {
  return readStages(nodeSubject(node), nodeStages(context, node, options));
}

/**
 * Like `checkNode`. If the Node is annotated with an unfinished change, it also reads the volumes,
 * kernel modules and sysctls that the annotation requires.
 */
export async function checkNodeAndSettings(
  context: ReadContext,
  node: NodeRef,
  options: HealthOptions = {},
): Promise<readonly Condition[]> {
  async function* stages(): Stages<void> {
    const healthy = yield* nodeStages(context, node, options);
    const required = healthy ? requiredOsSettingsOf(healthy.kubeNode) : [];
    if (required.length === 0) return;

    const { active } = await context.talos.configs(node.address);
    yield (await readIneffectiveSettings(context, node, active))
      .filter(({ id }) => required.includes(id))
      .map((setting) => osSettingCondition(node, setting));
  }
  return (await readStages(nodeSubject(node), stages())).conditions;
}

/** `MachineStatus` is not enough: it is "ready" during a shutdown, and before static pods exist. */
async function* nodeStages(
  context: ReadContext,
  node: NodeRef,
  options: HealthOptions,
): Stages<HealthyNode> {
  const { talos } = context;
  const { address } = node;
  yield* talosStages(context, node, options);

  const api = await (isControlPlane(node)
    ? readyApiServer(context, address)
    : anyApiServer(context));
  const [kubeNode, bootId] = await Promise.all([getNode(api, node), talos.bootId(address)]);
  yield registrationCondition(node, kubeNode, bootId);
  if (!kubeNode) return undefined;

  const listPods = () => listPodsOn(api, kubeNode.metadata.name);
  if (isControlPlane(node)) {
    const [wanted, pods] = await Promise.all([talos.staticPods(address), listPods()]);
    yield* staticPodConditions(node, kubeNode, wanted, pods);
  }
  if (isNodeReady(kubeNode) || (await hasCni(api))) yield readyCondition(node, kubeNode);
  if (hasRebooted(kubeNode)) {
    const before = pendingChangeOf(kubeNode)?.inventory as Inventory;
    const [disks, pods] = await Promise.all([talos.disks(address), listPods()]);
    yield inventoryCondition(node, before, { kubeNode, disks, pods });
  }
  return { api, kubeNode };
}

async function* talosStages(
  { talos }: ReadContext,
  node: NodeRef,
  { ignoreExtensions }: HealthOptions,
): Stages<void> {
  for (const machine of await talos.machineStatuses([node.address])) {
    const needsServices = ignoreExtensions && machine.stage === "booting";
    const services = needsServices ? await talos.services(node.address) : [];
    const status = ignoreExtensions ? withoutExtensions(machine, services) : machine;
    yield machineConditions(node, status);
  }

  const services = await talos.services(node.address);
  yield* serviceConditions(node, "kubelet", services);
  if (isControlPlane(node)) yield* serviceConditions(node, "etcd", services);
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
  api: KubernetesClient,
  node: NodeRef,
  kubeNode: KubernetesNode,
  options: { config: string; replacedOsSettings?: readonly string[] },
): Promise<Inventory> {
  const { config, replacedOsSettings = [] } = options;
  const ineffective = await readIneffectiveSettings(context, node, config);
  const exempt = [...ineffective.map(({ id }) => id), ...replacedOsSettings];
  const pods = (await listPodsOn(api, kubeNode.metadata.name))
    .filter(daemonSetOf)
    .filter(isPodReady);
  return {
    bootId: kubeNode.status.nodeInfo.bootID,
    disks: await context.talos.disks(node.address),
    resources: resourcesOf(kubeNode),
    daemonSets: Object.fromEntries(pods.map((pod) => [daemonSetOf(pod), containerIdOf(pod)])),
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
