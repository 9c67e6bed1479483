/** Read-only checks of one node. Each throws a `RetryableError` that says what is wrong. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode, Pod } from "../../clients/kubernetes/types.ts";
import type { Service } from "../../clients/talos/api.ts";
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
  discardChangeCommand,
  hasRebooted,
  type Inventory,
  pendingChangeOf,
  requiredOsSettingsOf,
} from "../model/node-state.ts";
import { retryIfAny } from "../model/wait.ts";
import {
  anyApiServer,
  getNode,
  hasCni,
  isPodReady,
  listPodsOn,
  readyApiServer,
  whyNotReady,
} from "./kubernetes.ts";

/** What a health check tolerates. */
export interface HealthOptions {
  /**
   * Tolerates extension services that have not started. Talos stays in the stage `booting` while an
   * extension service waits for its config.
   */
  readonly ignoreExtensions?: boolean;
}

/**
 * Checks Talos, the services, the static pods, the Node, and that a reboot lost no hardware or
 * DaemonSet pods.
 *
 * `MachineStatus` alone is not enough: it is "ready" during a shutdown and before static pods
 * exist.
 */
export async function assertHealthy(
  context: ReadContext,
  node: NodeRef,
  options: HealthOptions = {},
) {
  await assertTalosHealthy(context, node, options);

  const api = isControlPlane(node)
    ? await readyApiServer(context, node.address)
    : await anyApiServer(context);
  const [kubeNode, bootId] = await Promise.all([
    getNode(api, node),
    context.talos.bootId(node.address),
  ]);
  if (!kubeNode) throw new RetryableError("it has no Node yet");
  if (kubeNode.status.nodeInfo.bootID !== bootId)
    throw new RetryableError("its Node has not reported since the boot");
  if (isControlPlane(node)) await assertStaticPodsCurrent(context, api, node, kubeNode);

  const notReady = whyNotReady(kubeNode);
  if (notReady && (await hasCni(api))) throw new RetryableError(notReady);
  if (hasRebooted(kubeNode)) await assertInventoryComplete(context, api, node, kubeNode);
  return { api, kubeNode };
}

async function assertTalosHealthy(
  { talos }: ReadContext,
  node: NodeRef,
  { ignoreExtensions }: HealthOptions,
): Promise<void> {
  for (const { stage, unmetConditions } of await talos.machineStatuses([node.address])) {
    // Readiness is checked through Kubernetes: without a CNI no Node can be Ready.
    const unmet = unmetConditions
      .filter(({ name }) => name !== "nodeReady")
      .filter(({ reason }) => !(ignoreExtensions && reason.split(", ").every(isExtension)))
      .map(({ name, reason }) => `${name}: ${reason}`);
    const onlyAwaitsExtensions =
      ignoreExtensions &&
      stage === "booting" &&
      awaitsOnlyExtensions(await talos.services(node.address));
    retryIfAny(stage === "running" || onlyAwaitsExtensions ? unmet : [`it is ${stage}`, ...unmet]);
  }

  const services = await talos.services(node.address);
  for (const name of isControlPlane(node) ? ["kubelet", "etcd"] : ["kubelet"]) {
    const { state = "not started", healthy } =
      services.find((service) => service.name === name) ?? {};
    if (state !== "Running" || !healthy)
      throw new RetryableError(`its ${name} is unhealthy (${state})`);
  }
}

const isExtension = (service: string) => service.startsWith("ext-");

function awaitsOnlyExtensions(services: readonly Service[]): boolean {
  const awaited = services.filter(
    ({ state }) => !["Running", "Finished", "Skipped"].includes(state),
  );
  return awaited.length > 0 && awaited.every(({ name }) => isExtension(name));
}

async function assertStaticPodsCurrent(
  { talos }: ReadContext,
  api: KubernetesClient,
  node: NodeRef,
  kubeNode: KubernetesNode,
) {
  const nodeName = kubeNode.metadata.name;
  const [wanted, pods] = await Promise.all([
    talos.staticPods(node.address),
    listPodsOn(api, nodeName),
  ]);
  if (wanted.length === 0) throw new RetryableError("Talos has not listed its static pods yet");

  for (const { name, versions } of wanted) {
    const pod = pods.find(({ metadata }) => metadata.name === `${name}-${nodeName}`);
    if (
      !pod ||
      Object.entries(versions).some(([key, version]) => pod.metadata.annotations?.[key] !== version)
    ) {
      throw new RetryableError(`${name} does not run with its new config yet`);
    }
    if (!isPodReady(pod)) throw new RetryableError(`${name} is not ready`);
  }
}

function daemonSetOf({ metadata }: Pod): string {
  const owner = metadata.ownerReferences?.find(({ kind }) => kind === "DaemonSet");
  return owner ? `${metadata.namespace}/${owner.name}` : "";
}

const containerIdOf = ({ status }: Pod) => status.containerStatuses?.[0]?.containerID ?? "";

const resourcesOf = ({ status }: KubernetesNode) =>
  Object.entries(status.allocatable ?? {}).flatMap(([name, amount]) =>
    amount === "0" ? [] : [name],
  );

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

/** Compares a node with the inventory that was saved in its Node's annotation before the reboot. */
async function assertInventoryComplete(
  { talos }: ReadContext,
  api: KubernetesClient,
  node: NodeRef,
  kubeNode: KubernetesNode,
) {
  const before = pendingChangeOf(kubeNode)?.inventory as Inventory;
  const [disks, pods] = await Promise.all([
    talos.disks(node.address),
    listPodsOn(api, kubeNode.metadata.name),
  ]);
  // A DaemonSet that was deleted meanwhile has no pod, and is not waited for.
  const isAwaited = (pod: Pod) => {
    const previousId = before.daemonSets[daemonSetOf(pod)];
    return previousId && (!isPodReady(pod) || containerIdOf(pod) === previousId);
  };

  const missing = [
    ...Object.entries(before.disks).flatMap(([id, disk]) =>
      disks[id] ? [] : [`the disk ${disk}`],
    ),
    ...before.resources
      .filter((name) => !resourcesOf(kubeNode).includes(name))
      .map((name) => `the resource ${name}`),
    ...pods.filter(isAwaited).map((pod) => `a ready pod of ${daemonSetOf(pod)}`),
  ];
  if (missing.length === 0) return;
  throw new RetryableError(
    `since it rebooted it lacks ${missing.join(", ")} (if that is intended, run this before the ` +
      `wait ends: ${discardChangeCommand(kubeNode)})`,
  );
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

/**
 * Checks that the node is healthy. If its Node is annotated with an unfinished change, also checks
 * the volumes, kernel modules and sysctls that the annotation requires. It neither waits nor
 * updates the Node's annotations.
 */
export async function assertHealthyAndSettingsApplied(
  context: ReadContext,
  node: NodeRef,
  options?: HealthOptions,
): Promise<void> {
  const { kubeNode } = await assertHealthy(context, node, options);
  const required = requiredOsSettingsOf(kubeNode);
  if (required.length === 0) return;

  const { active } = await context.talos.configs(node.address);
  const ineffective = await readIneffectiveSettings(context, node, active);
  retryIfAny(
    ineffective.filter(({ id }) => required.includes(id)).map(({ id }) => `${id} has no effect`),
  );
}
