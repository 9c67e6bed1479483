/** Plans one node. The program calls this for every node, and each step again for its own. */
import { changesBetween } from "../config/machine-config.ts";
import {
  checkFirstAddress,
  describeAmbiguity,
  describeMove,
  describeStaleLease,
} from "./addresses.ts";
import { generationOf, hasRebooted, isUnverified, pendingChangeOf } from "./annotations.ts";
import { effectiveChanges, modeOf, needsTry } from "./config-changes.ts";
import { type Declared, isControlPlane, type NodeSpec } from "./declared.ts";
import { findDependencyWarnings } from "./dependencies.ts";
import { internalAddressesOf } from "./kubernetes.ts";
import { keepKubernetesVersions } from "./kubernetes-versions.ts";
import { nodeMetadataPatch } from "./node-metadata.ts";
import {
  type ConfiguredNode,
  needsImage,
  nodeObjectOf,
  type Observed,
  type ObservedNode,
} from "./observe.ts";
import { findNewerVersions, findProtectedDrift, findRefusals } from "./plan-node-checks.ts";
import type { Operation, Phase, Plan } from "./plan-types.ts";
import { showChanges } from "./redact.ts";

/** What a node's plan depends on besides its declaration. */
export interface Situation extends Pick<Declared, "findPatch"> {
  readonly observed: Observed;
  /** The control plane's oldest Kubernetes version, while it is not yet at the declared one. */
  readonly outdatedKubernetes: string | undefined;
  /** Which version upgrades are suspended for the whole cluster. */
  readonly held: Plan["held"];
  readonly overwriteDrift: readonly string[];
  /** The generation that Pulumi recorded for this node. */
  readonly recordedGeneration?: number;
}

/** One operation on a node, and the phase of the run in which it happens. */
export interface Task {
  readonly operation: Operation;
  readonly phase: Phase;
  /** The config that the node has afterwards, with secrets. */
  readonly config: string;
}

/** A node's tasks in order. Refusals stop the whole run; `blocked` skips only this node. */
export interface NodePlan {
  readonly tasks: readonly Task[];
  readonly refusals: readonly string[];
  readonly blocked: readonly string[];
  readonly warnings: readonly string[];
}

const emptyPlan: NodePlan = { tasks: [], refusals: [], blocked: [], warnings: [] };

/** Plans a node's tasks, without side effects. A refused or blocked node has none. */
export function planNode(node: NodeSpec, situation: Situation): NodePlan {
  const found = situation.observed.nodes.get(node.hostname) as ObservedNode;
  switch (found.state) {
    case "unreachable":
      if (found.movesFrom)
        return { ...emptyPlan, refusals: [describeMove(found.movesFrom, node.address)] };
      return { ...emptyPlan, warnings: [unreachableWarning(found.reason)] };
    case "foreign":
      return { ...emptyPlan, refusals: [foreignRefusal] };
    case "maintenance":
      if (found.isAmbiguous) return { ...emptyPlan, refusals: [describeAmbiguity(node)] };
      return planInstall(node, found.address ?? node.address, situation);
    case "configured":
      return planConfigured(node, found, situation);
  }
}

const unreachableWarning = (reason: string) =>
  `unreachable (${reason}). No healthy node is disrupted until it is back, or has paused: true`;

/** The refusal for a machine whose certificate is from another CA. */
export const foreignRefusal =
  "the machine belongs to another cluster: its certificate is from another CA. Check the " +
  "address, and that these are the cluster's own secrets. To reuse the machine, reset it there";

/** Explains how to consent to reinstalling the machine at an address. */
export const reinstallAdvice = (address: string) =>
  `To reinstall it, check installDisk (talosctl -n ${address} get disks --insecure) and raise ` +
  "its generation in the stack file";

function planInstall(node: NodeSpec, address: string, situation: Situation): NodePlan {
  const object = nodeObjectOf(situation.observed, node);
  const installed = Math.max(object ? generationOf(object) : 0, situation.recordedGeneration ?? 0);
  const doubt = installed > 0 && address !== node.address ? describeStaleLease(node) : undefined;
  if (node.generation <= installed) {
    const state = doubt ? `but ${doubt}` : "and is now in maintenance mode";
    const advice = `${reinstallAdvice(address)} to ${installed + 1}`;
    return { ...emptyPlan, blocked: [`it was installed before, ${state}. ${advice}`] };
  }

  const { refusal, warning } = checkFirstAddress(node, address);
  if (refusal) return { ...emptyPlan, refusals: [refusal] };

  const operation: Operation = {
    type: "install",
    ...(address !== node.address && { maintenanceAddress: address }),
    disk: node.installDisk,
    reinstall: installed > 0,
  };
  return {
    ...emptyPlan,
    tasks: firstConfigTasks(node, operation, situation),
    warnings: [warning, doubt].filter((message) => message !== undefined),
  };
}

/**
 * Plans an installation. A former member is reinstalled first, at the running Kubernetes version.
 */
function firstConfigTasks(node: NodeSpec, operation: Operation, situation: Situation): Task[] {
  if (!nodeObjectOf(situation.observed, node)) {
    return [{ operation, phase: "config", config: finalConfig(node, "", situation) }];
  }
  const config = repairConfig(node, "", situation);
  return [
    { operation, phase: "repair", config },
    ...remainingConfigTasks(node, config, node.talosVersion, situation),
  ];
}

function planConfigured(node: NodeSpec, found: ConfiguredNode, situation: Situation): NodePlan {
  const object = nodeObjectOf(situation.observed, node);
  const refusals = findRefusals(node, found, situation);
  if (refusals.length > 0) return { ...emptyPlan, refusals };

  const installation = found.details?.installation;
  if (installation) {
    const operation: Operation = {
      type: "finish-install",
      disk: node.installDisk,
      error: installation.error,
    };
    return { ...emptyPlan, tasks: firstConfigTasks(node, operation, situation) };
  }

  const blocked = [
    ...findNewerVersions(node, found),
    ...findProtectedDrift(node, found, object, situation),
  ];
  if (blocked.length > 0) return { ...emptyPlan, blocked };

  const addresses = [node.address, ...(object ? internalAddressesOf(object) : [])];
  const warnings =
    found.active === node.machineConfig
      ? []
      : findDependencyWarnings(node, found.active, addresses);
  const tasks = planTasks(node, found, situation);
  return { ...emptyPlan, tasks, warnings: [...warnings, ...findOrderWarnings(tasks)] };
}

function findOrderWarnings([first, second]: readonly Task[]): string[] {
  if (first?.operation.type !== "configure" || second?.operation.type !== "upgrade") return [];
  return [
    "it is repaired before its upgrade, so the new config goes onto the old Talos and schematic. " +
      "If the config needs the new ones, apply the upgrade alone first",
  ];
}

/** Plans repair, upgrade and config change, each against the state after the previous one. */
function planTasks(node: NodeSpec, found: ConfiguredNode, situation: Situation): Task[] {
  const upgrade = situation.held.talos ? undefined : planUpgrade(node, found);
  const repair = planRepair(node, found, upgrade, situation);
  const config = repair?.config ?? found.active;

  const tasks: Task[] = repair ? [repair] : [];
  if (upgrade && upgrade !== repair?.operation) {
    tasks.push({ operation: upgrade, phase: isControlPlane(node) ? "talos" : "config", config });
  }
  tasks.push(
    ...remainingConfigTasks(
      node,
      config,
      upgrade ? node.talosVersion : found.talosVersion,
      situation,
    ),
  );
  if (tasks.length > 0) return tasks;

  // Any other task also persists the config and sets the labels, so these are only planned alone.
  const object = nodeObjectOf(situation.observed, node);
  if (changesBetween(found.active, found.persisted).length > 0) {
    tasks.push({ operation: { type: "persist" }, phase: "config", config });
  }
  if (object && !isControlPlane(node) && nodeMetadataPatch(config, object)) {
    tasks.push({ operation: { type: "label" }, phase: "config", config });
  }
  return tasks;
}

function planUpgrade(node: NodeSpec, found: ConfiguredNode): Operation | undefined {
  if (!needsImage(node, found)) return undefined;
  return {
    type: "upgrade",
    from: found.talosVersion,
    to: node.talosVersion,
    newSchematic: found.schematicId !== node.schematicId,
  };
}

/** Plans the task for an unhealthy or unverified node, which runs before healthy nodes change. */
function planRepair(
  node: NodeSpec,
  found: ConfiguredNode,
  upgrade: Operation | undefined,
  situation: Situation,
): Task | undefined {
  const object = nodeObjectOf(situation.observed, node);
  const unverified = isUnverified(object);
  if (!unverified && !isRepairable(node, found, situation.observed)) return undefined;

  // Ineffective settings, or problems before the reboot, point to the config and not an upgrade.
  const suspectsConfig =
    Boolean(pendingChangeOf(object)?.effects.length) ||
    (Boolean(found.details?.problems.length) && !(object && hasRebooted(object)));
  const resumesUpgrade =
    upgrade !== undefined &&
    unverified &&
    !suspectsConfig &&
    pendingChangeOf(object)?.kind !== "config";
  const config = repairConfig(node, found.active, situation);
  if (!resumesUpgrade && effectiveChanges(found.active, config).length > 0) {
    return {
      operation: planConfigChange(node, found.active, config, found.talosVersion),
      phase: "repair",
      config,
    };
  }
  return unverified
    ? { operation: upgrade ?? { type: "verify" }, phase: "repair", config: found.active }
    : undefined;
}

function isRepairable(node: NodeSpec, { details }: ConfiguredNode, { api }: Observed): boolean {
  if (!details || details.joined === false) return details?.hasFailures === true;
  if (api.state === "ready") return details.problems.length > 0;
  // Without the API every worker looks unhealthy, and the cause is on the control plane.
  return isControlPlane(node) && (api.state === "down" || details.problems.length > 0);
}

function repairConfig(node: NodeSpec, active: string, { outdatedKubernetes }: Situation): string {
  return outdatedKubernetes
    ? keepKubernetesVersions(node.machineConfig, active, outdatedKubernetes)
    : node.machineConfig;
}

function finalConfig(node: NodeSpec, active: string, situation: Situation): string {
  return situation.held.kubernetes ? repairConfig(node, active, situation) : node.machineConfig;
}

function remainingConfigTasks(
  node: NodeSpec,
  active: string,
  talosVersion: string,
  situation: Situation,
): Task[] {
  const config = finalConfig(node, active, situation);
  if (changesBetween(active, config).length === 0) return [];
  return [
    { operation: planConfigChange(node, active, config, talosVersion), phase: "config", config },
  ];
}

function planConfigChange(
  node: NodeSpec,
  active: string,
  target: string,
  talosVersion: string,
): Operation {
  const changes = changesBetween(active, target);
  return {
    type: "configure",
    mode: modeOf(changes, talosVersion),
    tryFirst: needsTry(changes, talosVersion),
    changes: showChanges(changes, node.secretValues),
  };
}
