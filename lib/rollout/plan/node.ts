/**
 * Plans the tasks for one node. The Pulumi program does this for every node. Each node's step (its
 * Pulumi `Command`) does it again just before changing the node.
 */

import { effectiveChanges, modeOf, needsTry } from "../../machine-config/impact.ts";
import { keepKubernetesVersions } from "../../machine-config/kubernetes-versions.ts";
import { nodeMetadataPatch } from "../../machine-config/node-metadata.ts";
import { changedOsSettings } from "../../machine-config/os-settings.ts";
import { changesBetween } from "../../machine-config/parse.ts";
import { isControlPlane, type NodeSpec } from "../model/declared.ts";
import {
  hasRebooted,
  isUnverified,
  nodeStateOf,
  pendingChangeOf,
  unverifiedOsSettingsOf,
} from "../model/node-state.ts";
import type { Operation, Phase } from "../model/plan.ts";
import { internalAddressesOf } from "../observe/kubernetes.ts";
import {
  type ConfiguredNode,
  nodeObjectOf,
  type Observed,
  type ObservedNode,
  runsOtherImage,
} from "../observe/observe.ts";
import { findPinRefusal } from "../observe/pin.ts";
import {
  checkFirstAddress,
  describeAmbiguity,
  describeMove,
  describeStaleDhcpLease,
} from "./addresses.ts";
import {
  findDeclaredDrift,
  findImageDrift,
  findNewerVersions,
  findProtectedDrift,
  findRefusals,
  type PlanInputs,
} from "./node-checks.ts";
import { findRemovalWarnings } from "./removals.ts";
import { hideQuotedValues, showChanges } from "./show-changes.ts";

/**
 * One operation on a node, and the phase of the run in which it happens: `repair` for unhealthy
 * nodes, then `talos` for control plane upgrades, then `config` for everything else.
 */
export interface Task {
  readonly operation: Operation;
  readonly phase: Phase;
  /** The config that the node has afterwards, with secrets. */
  readonly config: string;
}

/**
 * A node's tasks in order. `refusals` are errors that stop the whole run. `blocked` lists problems
 * that need the user's decision, and skip only this node.
 */
export interface NodePlan {
  readonly tasks: readonly Task[];
  readonly refusals: readonly string[];
  readonly blocked: readonly string[];
  readonly warnings: readonly string[];
}

const emptyPlan: NodePlan = { tasks: [], refusals: [], blocked: [], warnings: [] };

/** Plans a node's tasks, without side effects. A refused or blocked node has none. */
export function planNode(node: NodeSpec, inputs: PlanInputs): NodePlan {
  const observedNode = inputs.observed.nodes.get(node.hostname) as ObservedNode;
  const wrongMachine = "hardware" in observedNode && findPinRefusal(node, observedNode);
  if (wrongMachine) return { ...emptyPlan, refusals: [wrongMachine] };

  switch (observedNode.state) {
    case "unreachable":
      if (observedNode.movesFrom)
        return { ...emptyPlan, refusals: [describeMove(observedNode.movesFrom, node.address)] };
      return { ...emptyPlan, warnings: [unreachableWarning(observedNode.reason)] };
    case "foreign":
      return { ...emptyPlan, refusals: [otherClusterMessage] };
    case "maintenance":
      if (observedNode.isAmbiguous) return { ...emptyPlan, refusals: [describeAmbiguity(node)] };
      return planInstall(node, observedNode.address ?? node.address, inputs);
    case "configured":
      return planConfigured(node, observedNode, inputs);
  }
}

const unreachableWarning = (reason: string) =>
  `unreachable (${reason}). No healthy node is disrupted until it is back, or has paused: true`;

/** The refusal for a machine whose certificate is from another CA. */
export const otherClusterMessage =
  "the machine belongs to another cluster: its certificate is from another CA. Check the " +
  "address, and that these are the cluster's own secrets. To reuse the machine, reset it there";

/** Explains how to consent to reinstalling the machine at an address. */
export const reinstallAdvice = (address: string) =>
  `To reinstall it, check installDisk (talosctl -n ${address} get disks --insecure) and raise ` +
  "its generation in the stack file";

function planInstall(node: NodeSpec, address: string, inputs: PlanInputs): NodePlan {
  const kubeNode = nodeObjectOf(inputs.observed, node);
  const installedGeneration = Math.max(
    kubeNode ? nodeStateOf(kubeNode).generation : 0,
    inputs.recordedGeneration ?? 0,
  );
  const addressWarning =
    installedGeneration > 0 && address !== node.address ? describeStaleDhcpLease(node) : undefined;
  if (node.generation <= installedGeneration) {
    const state = addressWarning ? `but ${addressWarning}` : "and is now in maintenance mode";
    const advice = `${reinstallAdvice(address)} to ${installedGeneration + 1}`;
    return { ...emptyPlan, blocked: [`it was installed before, ${state}. ${advice}`] };
  }

  const { refusal, warning } = checkFirstAddress(node, address);
  if (refusal) return { ...emptyPlan, refusals: [refusal] };

  const operation: Operation = {
    type: "install",
    ...(address !== node.address && { maintenanceAddress: address }),
    disk: node.installDisk,
    reinstall: installedGeneration > 0,
  };
  return {
    ...emptyPlan,
    tasks: firstConfigTasks(node, operation, inputs),
    warnings: [warning, addressWarning].filter((message) => message !== undefined),
  };
}

/**
 * Plans an installation. A node that already has a Node object is reinstalled in the repair phase,
 * before other nodes change, and with the Kubernetes version that the cluster runs now.
 */
function firstConfigTasks(node: NodeSpec, operation: Operation, inputs: PlanInputs): Task[] {
  if (!nodeObjectOf(inputs.observed, node)) {
    return [{ operation, phase: "config", config: finalConfig(node, "", inputs) }];
  }
  const config = repairConfig(node, "", inputs);
  return [
    { operation, phase: "repair", config },
    ...remainingConfigTasks(node, config, node.talosVersion, inputs),
  ];
}

function planConfigured(
  node: NodeSpec,
  observedNode: ConfiguredNode,
  inputs: PlanInputs,
): NodePlan {
  const kubeNode = nodeObjectOf(inputs.observed, node);
  const refusals = findRefusals(node, observedNode, inputs);
  if (refusals.length > 0) return { ...emptyPlan, refusals };

  const installation = observedNode.details?.installation;
  if (installation) {
    const operation: Operation = {
      type: "finish-install",
      disk: node.installDisk,
      error: installation.error && hideQuotedValues(installation.error, [observedNode.active]),
    };
    return { ...emptyPlan, tasks: firstConfigTasks(node, operation, inputs) };
  }

  const blocked = [
    ...findNewerVersions(node, observedNode),
    ...findImageDrift(node, observedNode, kubeNode, inputs),
    ...findProtectedDrift(node, observedNode, kubeNode, inputs),
  ];
  if (blocked.length > 0) return { ...emptyPlan, blocked };

  const addresses = [node.address, ...(kubeNode ? internalAddressesOf(kubeNode) : [])];
  const warnings =
    observedNode.active === node.machineConfig
      ? []
      : findRemovalWarnings(node, observedNode.active, addresses);
  const tasks = planTasks(node, observedNode, inputs);
  warnings.push(...findOrderWarnings(tasks), ...findDeclaredDrift(node, observedNode, kubeNode));
  return { ...emptyPlan, tasks, warnings };
}

function findOrderWarnings([first, second]: readonly Task[]): string[] {
  if (first?.operation.type !== "configure" || second?.operation.type !== "upgrade") return [];
  return [
    "it is repaired before its upgrade, so the new config goes onto the old Talos and schematic. " +
      "If the config needs the new ones, apply the upgrade alone first",
  ];
}

/** Plans repair, upgrade and config change, each against the state after the previous one. */
function planTasks(node: NodeSpec, observedNode: ConfiguredNode, inputs: PlanInputs): Task[] {
  const upgrade = inputs.held.talos ? undefined : planUpgrade(node, observedNode);
  const repair = planRepair(node, observedNode, upgrade, inputs);
  const config = repair?.config ?? observedNode.active;

  const tasks: Task[] = repair ? [repair] : [];
  if (upgrade && upgrade !== repair?.operation) {
    tasks.push({ operation: upgrade, phase: isControlPlane(node) ? "talos" : "config", config });
  }
  tasks.push(
    ...remainingConfigTasks(
      node,
      config,
      upgrade ? node.talosVersion : observedNode.talosVersion,
      inputs,
    ),
  );
  if (tasks.length > 0) return tasks;

  // `persist` makes the next boot use the active config, and `label` sets a worker's labels and
  // taints. Any other task does both anyway, so they are only planned if there is none.
  const kubeNode = nodeObjectOf(inputs.observed, node);
  if (changesBetween(observedNode.active, observedNode.persisted).length > 0) {
    tasks.push({ operation: { type: "persist" }, phase: "config", config });
  }
  if (kubeNode && !isControlPlane(node) && nodeMetadataPatch(config, kubeNode)) {
    tasks.push({ operation: { type: "label" }, phase: "config", config });
  }
  return tasks;
}

function planUpgrade(node: NodeSpec, observedNode: ConfiguredNode): Operation | undefined {
  if (!runsOtherImage(node, observedNode)) return undefined;
  return {
    type: "upgrade",
    from: observedNode.talosVersion,
    to: node.talosVersion,
    newSchematic: observedNode.schematicId !== node.schematicId,
    replacedOsSettings: changedOsSettings(node.machineConfig, observedNode.active),
  };
}

/**
 * Plans the repair of a node that is unhealthy, or unverified (its last change has not passed the
 * health checks). Repairs run before any healthy node is changed.
 */
function planRepair(
  node: NodeSpec,
  observedNode: ConfiguredNode,
  upgrade: Operation | undefined,
  inputs: PlanInputs,
): Task | undefined {
  const kubeNode = nodeObjectOf(inputs.observed, node);
  const unverified = isUnverified(kubeNode);
  if (!unverified && !isRepairable(node, observedNode, inputs.observed)) return undefined;

  // The config is the likely cause, rather than an interrupted upgrade, if the unverified change
  // touched volumes, modules or sysctls, or if the node has problems without having rebooted.
  const suspectsConfig =
    Boolean(unverifiedOsSettingsOf(kubeNode).length) ||
    (Boolean(observedNode.details?.problems.length) && !hasRebooted(kubeNode));
  const resumesUpgrade =
    upgrade !== undefined &&
    unverified &&
    !suspectsConfig &&
    pendingChangeOf(kubeNode)?.kind !== "config";
  const config = repairConfig(node, observedNode.active, inputs);
  if (!resumesUpgrade && effectiveChanges(observedNode.active, config).length > 0) {
    return {
      operation: planConfigChange(node, observedNode.active, config, observedNode.talosVersion),
      phase: "repair",
      config,
    };
  }
  return unverified
    ? { operation: upgrade ?? { type: "verify" }, phase: "repair", config: observedNode.active }
    : undefined;
}

function isRepairable(node: NodeSpec, { details }: ConfiguredNode, { api }: Observed): boolean {
  if (!details || details.joined === false) return details?.hasFailures === true;
  if (api.state === "ready") return details.problems.length > 0;
  // Without the API every worker looks unhealthy, and the cause is on the control plane.
  return isControlPlane(node) && (api.state === "down" || details.problems.length > 0);
}

/** Returns the declared config, but with the Kubernetes versions that run now. */
function repairConfig(node: NodeSpec, active: string, { outdatedKubernetes }: PlanInputs): string {
  return outdatedKubernetes
    ? keepKubernetesVersions(node.machineConfig, active, outdatedKubernetes)
    : node.machineConfig;
}

/** Returns the config that the node should have at the end of this run. */
function finalConfig(node: NodeSpec, active: string, inputs: PlanInputs): string {
  return inputs.held.kubernetes ? repairConfig(node, active, inputs) : node.machineConfig;
}

function remainingConfigTasks(
  node: NodeSpec,
  active: string,
  talosVersion: string,
  inputs: PlanInputs,
): Task[] {
  const config = finalConfig(node, active, inputs);
  if (changesBetween(active, config).length === 0) return [];
  return [
    { operation: planConfigChange(node, active, config, talosVersion), phase: "config", config },
  ];
}

function planConfigChange(
  _node: NodeSpec,
  active: string,
  target: string,
  talosVersion: string,
): Operation {
  const changes = changesBetween(active, target);
  return {
    type: "configure",
    mode: modeOf(changes, talosVersion),
    tryFirst: needsTry(changes, talosVersion),
    changes: showChanges(changes),
  };
}
