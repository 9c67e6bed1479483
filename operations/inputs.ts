import { identityOf, keyOf } from "../config/apps.ts";
import type { DeclaredNode, OpenedStack } from "../config/load.ts";
import { documentsIn } from "../config/machine-config.ts";
import { bringsNetwork } from "../config/talos-apps.ts";
import type { BootstrapInput } from "./bootstrap.ts";
import type { ReconfigureInput } from "./reconfigure.ts";
import type { RemoveNodeInput } from "./remove-node.ts";
import type { SnapshotInput } from "./snapshot-etcd.ts";
import type { NodeInput } from "./talos.ts";
import type { UpgradeKubernetesInput } from "./upgrade-kubernetes.ts";
import type { UpgradeTalosInput } from "./upgrade-talos.ts";
import type { WaitForNodesInput } from "./wait-for-nodes.ts";

/** What each script is told. Any change runs it again, so it gets only what it needs. */

const nodeInput = ({ hostname, address, role }: DeclaredNode): NodeInput => ({
  hostname,
  address,
  role,
});

/** Nodes in another order are no change. */
const byHostname = <T extends { hostname: string }>(nodes: readonly T[]) =>
  nodes.toSorted((a, b) => (a.hostname < b.hostname ? -1 : 1));

export const controlPlaneOf = ({ nodes }: Pick<OpenedStack, "nodes">) =>
  nodes.filter(({ role }) => role === "controlplane");

const declaredMembers = (stack: OpenedStack) => byHostname(controlPlaneOf(stack)).map(nodeInput);

export function snapshotInput(stack: OpenedStack, label: string): SnapshotInput {
  const { clusterName, nodeTimeout, backupDir } = stack;
  return { clusterName, nodeTimeout, backupDir, controlPlane: declaredMembers(stack), label };
}

export function upgradeTalosInput(stack: OpenedStack, node: DeclaredNode): UpgradeTalosInput {
  const { clusterName, nodeTimeout, talosVersion, drainTimeout, allowQuorumLoss, backupDir } =
    stack;
  const image = {
    talosVersion,
    schematicId: node.schematic.id,
    installerImage: node.installerImage,
  };
  const members = node.role === "controlplane" ? { controlPlane: declaredMembers(stack) } : {};
  const reboot = node.reboot ? { reboot: node.reboot } : {};
  return {
    clusterName,
    nodeTimeout,
    node: nodeInput(node),
    ...image,
    drainTimeout,
    allowQuorumLoss,
    backupDir,
    ...members,
    ...reboot,
  };
}

export function upgradeKubernetesInput(stack: OpenedStack): UpgradeKubernetesInput {
  const { clusterName, nodeTimeout, kubernetesVersion, backupDir } = stack;
  return {
    clusterName,
    nodeTimeout,
    kubernetesVersion,
    backupDir,
    controlPlane: declaredMembers(stack),
  };
}

export function reconfigureInput(
  stack: OpenedStack,
  node: DeclaredNode,
  unfinished?: string,
): ReconfigureInput {
  const machineConfig = stack.secretConfigs.get(node.hostname) ?? "";
  return {
    ...upgradeTalosInput(stack, node),
    generation: node.generation,
    machineConfig,
    ...(unfinished ? { unfinished } : {}),
  };
}

export function bootstrapInput(stack: OpenedStack): BootstrapInput {
  const { clusterName, nodeTimeout, backupDir } = stack;
  const controlPlane = controlPlaneOf(stack).map((node) => ({
    ...nodeInput(node),
    generation: node.generation,
  }));
  return { clusterName, nodeTimeout, backupDir, controlPlane };
}

export function removeNodeInput(
  stack: OpenedStack,
  node: Pick<RemoveNodeInput, "hostname" | "how" | "address">,
): RemoveNodeInput {
  const { clusterName, nodeTimeout, drainTimeout } = stack;
  return {
    clusterName,
    nodeTimeout,
    drainTimeout,
    ...node,
    controlPlane: controlPlaneOf(stack).map(nodeInput),
  };
}

export function waitForNodesInput(stack: OpenedStack): WaitForNodesInput {
  const { clusterName, nodeTimeout, releases, manifests } = stack;
  const nodes = byHostname(stack.nodes).map((node) => ({
    ...nodeInput(node),
    generation: node.generation,
  }));
  const objects = manifests.flatMap((folder) => folder.objects.map(identityOf));
  const apps = [...releases.map((release) => `release ${keyOf(release)}`), ...objects].sort();
  const [config = ""] = controlPlaneOf(stack).map(({ hostname }) =>
    stack.secretConfigs.get(hostname),
  );
  // A release needs a network, whoever brings it.
  const mayLackNetwork = releases.length === 0 && !bringsNetwork(documentsIn(config));
  return { clusterName, nodeTimeout, nodes, apps, ...(mayLackNetwork ? { mayLackNetwork } : {}) };
}
