/** Finds the reasons why a configured node must not be changed. It has no side effects. */

import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { findImmutableChanges, roleChangeRefusal } from "../../machine-config/immutable.ts";
import { protectedChanges } from "../../machine-config/impact.ts";
import { staticPodComponents, versionIn } from "../../machine-config/kubernetes-versions.ts";
import { changedPathsOf, changesBetween, endpointIn, roleIn } from "../../machine-config/parse.ts";
import {
  findIncompatibility,
  findTalosUpgradeProblem,
  isOlder,
  minorOf,
} from "../../util/versions.ts";
import type { Declared, NodeSpec } from "../model/declared.ts";
import { hasConfigDrifted, isRecordedImage } from "../model/node-state.ts";
import type { Plan } from "../model/plan.ts";
import { runbook } from "../model/wait.ts";
import {
  type ConfiguredNode,
  mayHaveJoined,
  type Observed,
  runsOtherImage,
} from "../observe/observe.ts";
import { findMoveRefusals } from "./addresses.ts";
import { findLostVolumeKeys, findVolumeFormatChanges } from "./removals.ts";

/** Lists the declared changes that are unsafe for this node. Any of them stops the run. */
export function findRefusals(
  node: NodeSpec,
  observedNode: ConfiguredNode,
  inputs: PlanInputs,
): string[] {
  const hostname = observedNode.details?.hostname ?? node.hostname;
  if (hostname !== node.hostname) return [describeWrongMachine(node.address, hostname)];
  // A machine that is still installing Talos has nothing to protect.
  if (observedNode.details?.installation) return [];
  return [
    ...findImageRefusals(node, observedNode),
    ...findConfigRefusals(node, observedNode, inputs),
  ];
}

/** The error message for an address at which another node of this cluster was found. */
export const describeWrongMachine = (address: string, hostname: string) =>
  `the machine at ${address} is the node ${hostname}, and a node keeps its name. Correct the ` +
  `hostname or the address, or wipe it first: phoebe remove-node ${hostname} --reset`;

function findImageRefusals(node: NodeSpec, observedNode: ConfiguredNode): string[] {
  if (!runsOtherImage(node, observedNode) || isOlder(node.talosVersion, observedNode.talosVersion))
    return [];
  // A machine that has not joined a cluster has no data to migrate, and may skip a version.
  const refusals = mayHaveJoined(observedNode)
    ? [findTalosUpgradeProblem(observedNode.talosVersion, node.talosVersion)]
    : [];

  // Talos is upgraded first, so the old Kubernetes runs on the new Talos for a while.
  const kubelet = versionIn(observedNode.active, "kubelet");
  if (kubelet && minorOf(observedNode.talosVersion) !== minorOf(node.talosVersion)) {
    refusals.push(
      findIncompatibility(node.talosVersion, kubelet)?.concat(
        `, and ${kubelet} runs: upgrade Kubernetes first`,
      ),
    );
  }

  const { secureBoot, platform } = observedNode.details ?? {};
  if (platform !== undefined && !node.installerImage.includes(`/${platform}-installer`)) {
    refusals.push(
      `it runs on the platform ${platform}, and the upgrade would install another platform's ` +
        `image. Set platform to ${platform}, or reinstall the machine`,
    );
  }
  if (secureBoot !== undefined && secureBoot !== node.installerImage.includes("-secureboot/")) {
    refusals.push(
      `it was installed ${secureBoot ? "with" : "without"} SecureBoot, which no upgrade changes. ` +
        `Set secureBoot to ${secureBoot}, or reinstall the machine`,
    );
  }
  return refusals.filter((refusal) => refusal !== undefined);
}

function findConfigRefusals(
  node: NodeSpec,
  observedNode: ConfiguredNode,
  { findPatch, rotateSecrets }: PlanInputs,
): string[] {
  if (observedNode.active === node.machineConfig) return [];
  const role = roleIn(observedNode.active);
  if (role !== node.role) return [`it runs with the role ${role}, and ${roleChangeRefusal}`];
  if (!mayHaveJoined(observedNode)) return [];

  const refusals = [
    ...findImmutableChanges(observedNode.active, node.machineConfig, {
      fileWith: (value) => findPatch?.(node.hostname, value),
      rotateSecrets,
    }),
    ...findMoveRefusals(node, observedNode.active),
    ...findLostVolumeKeys(observedNode.active, node.machineConfig),
    ...findVolumeFormatChanges(observedNode.active, node.machineConfig),
  ];
  if (observedNode.details?.newEndpointAnswers === false) {
    refusals.push(
      `the new endpoint ${endpointIn(node.machineConfig)} is unreachable. First provide that ` +
        "address by a virtual IP, a Service or a load balancer and run pulumi up; then move the " +
        "endpoint",
    );
  }
  return refusals;
}

/**
 * Reports running versions that are newer than the declared ones, because phoebe never downgrades.
 * Either another tool upgraded the node, or the checkout is stale.
 */
export function findNewerVersions(node: NodeSpec, observedNode: ConfiguredNode): string[] {
  const advice = (product: string, key: string, running: string, declared: string) =>
    `it runs ${product} ${running}, which is newer than the declared ${declared}. phoebe does ` +
    `not downgrade: set phoebe:${key} to ${running}`;

  const messages = isOlder(node.talosVersion, observedNode.talosVersion)
    ? [
        advice("Talos", "talosVersion", observedNode.talosVersion, node.talosVersion).concat(
          ", or talosVersion in this node's entry",
        ),
      ]
    : [];
  if (observedNode.active === node.machineConfig || !mayHaveJoined(observedNode)) return messages;

  for (const component of [...staticPodComponents, "kubelet"] as const) {
    const [running, declared] = [
      versionIn(observedNode.active, component),
      versionIn(node.machineConfig, component),
    ];
    if (running && declared && isOlder(declared, running)) {
      return [...messages, advice("Kubernetes", "kubernetesVersion", running, declared)];
    }
  }
  return messages;
}

/**
 * Reports a node that ran the declared Talos image, and no longer does, as after `talosctl
 * rollback`. That may have been an emergency fix, so phoebe needs consent to upgrade it again.
 */
export function findImageDrift(
  node: NodeSpec,
  observedNode: ConfiguredNode,
  kubeNode: KubernetesNode | undefined,
  { overwriteDrift }: PlanInputs,
): string[] {
  const { talosVersion, schematicId } = observedNode;
  if (!kubeNode || !runsOtherImage(node, observedNode)) return [];
  if (!isRecordedImage(kubeNode, node) || overwriteDrift.includes(node.hostname)) return [];
  // `findNewerVersions` reports a newer version, which no consent can undo.
  if (isOlder(node.talosVersion, talosVersion)) return [];
  return [
    `it was changed outside phoebe to Talos ${talosVersion} with the schematic ` +
      `${schematicId.slice(0, 12) || "of a custom image"}. Undoing that needs a reboot. ` +
      consentAdvice(node),
  ];
}

const consentAdvice = ({ hostname }: NodeSpec) =>
  `Declare the change, or consent with PHOEBE_OVERWRITE_DRIFT=${hostname} pulumi up. ` +
  `See ${runbook.drift}`;

/** Reports manual changes to volumes, keys or reboot-only settings that need consent to undo. */
export function findProtectedDrift(
  node: NodeSpec,
  observedNode: ConfiguredNode,
  kubernetesNode: KubernetesNode | undefined,
  { overwriteDrift }: PlanInputs,
): string[] {
  const changes = protectedChanges(
    changesBetween(observedNode.active, node.machineConfig),
    observedNode.talosVersion,
  );
  if (changes.length === 0 || overwriteDrift.includes(node.hostname)) return [];
  if (!hasConfigDrifted(kubernetesNode, observedNode.active)) return [];
  return [
    `it was changed outside phoebe, and differs in ${changedPathsOf(changes).join(", ")}. ` +
      `Undoing that needs a reboot or touches a volume or a key. ${consentAdvice(node)}`,
  ];
}

/**
 * Warns about a manual change to a protected setting that the stack now declares. Talos applies a
 * reboot-only setting without a reboot, and does not report that it has no effect yet.
 */
export function findDeclaredDrift(
  { hostname, machineConfig }: NodeSpec,
  { active, talosVersion }: ConfiguredNode,
  kubeNode: KubernetesNode | undefined,
): string[] {
  if (!hasConfigDrifted(kubeNode, active)) return [];
  if (protectedChanges(changesBetween(active, machineConfig), talosVersion).length > 0) return [];
  return [
    "it was changed outside phoebe, in a way that the stack declares. That may need a reboot to " +
      `take effect. Unless it has rebooted since, run phoebe reboot ${hostname}`,
  ];
}

/** What a node's plan depends on besides its declaration. */
export interface PlanInputs extends Pick<Declared, "findPatch"> {
  readonly observed: Observed;
  /** The control plane's oldest Kubernetes version, while it is not yet at the declared one. */
  readonly outdatedKubernetes: string | undefined;
  /** Which version upgrades are suspended for the whole cluster. */
  readonly held: Plan["held"];
  /** The hostnames of the nodes whose manual changes the user allows phoebe to revert. */
  readonly overwriteDrift: readonly string[];
  /** The keys of the secrets bundle that may differ from the running ones. */
  readonly rotateSecrets?: readonly string[];
  /**
   * The node's `generation` (a counter in the stack file), as Pulumi last recorded it. A reinstall
   * is only allowed if the user declares a higher one.
   */
  readonly recordedGeneration?: number;
}
