/**
 * Per-node Talos versions, which let a node be upgraded before the rest of the cluster.
 *
 * A canary does not change the order of a run: its value is the time between two runs. Canaries and
 * `paused` select nodes, so there is no command that reconfigures one node.
 */
import type { Problem } from "../util/config-error.ts";
import {
  findIncompatibility,
  findSupportWarning,
  isOlder,
  minorOf,
  sortVersions,
} from "../util/versions.ts";

interface NodeVersion {
  readonly talosVersion?: string;
}

interface ClusterVersions {
  readonly talosVersion: string;
  /** The Talos minor version that machine configs are generated for. */
  readonly talosContract: string;
  readonly kubernetesVersion: string;
  readonly nodes: readonly NodeVersion[];
}

/** The version in a node's entry, or else the stack's. */
export const talosVersionOf = (cluster: Required<NodeVersion>, node: NodeVersion) =>
  node.talosVersion ?? cluster.talosVersion;

/** Every Talos version that the stack declares, oldest first. */
export function declaredTalosVersions(cluster: ClusterVersions): string[] {
  const versions = cluster.nodes.map((node) => talosVersionOf(cluster, node));
  return sortVersions([cluster.talosVersion, ...versions]);
}

/** Why a node cannot run the version in its entry; undefined if it can, or has none. */
export function findNodeVersionProblem(
  cluster: ClusterVersions,
  { talosVersion }: NodeVersion,
): string | undefined {
  if (!talosVersion) return undefined;
  if (minorOf(talosVersion) < minorOf(cluster.talosContract))
    return `is older than talosContract ${cluster.talosContract}, so it cannot read its config`;

  const distant = declaredTalosVersions(cluster).find(
    (other) => Math.abs(minorOf(other) - minorOf(talosVersion)) > 1,
  );
  if (distant) return `is more than one minor version away from ${distant}, which is also declared`;
  return findIncompatibility(talosVersion, cluster.kubernetesVersion)?.concat(
    `, but kubernetesVersion is ${cluster.kubernetesVersion}`,
  );
}

/** Warns if a node's own Talos version is older than the stack's, or unsupported. */
export function nodeVersionWarnings(cluster: ClusterVersions): Problem[] {
  return cluster.nodes.flatMap(({ talosVersion }, index) => {
    if (!talosVersion) return [];
    const details = [
      isOlder(talosVersion, cluster.talosVersion) &&
        `holds this node back. Remove it to upgrade to ${cluster.talosVersion}`,
      // The stack's own minor version has its warning already.
      minorOf(talosVersion) !== minorOf(cluster.talosVersion) && findSupportWarning(talosVersion),
    ];
    const path = `nodes[${index}].talosVersion`;
    return details.flatMap((detail) => (detail ? { path, detail } : []));
  });
}
