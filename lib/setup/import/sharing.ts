/** Decides which values may go in a shared patch folder, which also applies to future nodes. */
import { isDeepStrictEqual } from "node:util";
import { matchesAny } from "../../util/strings.ts";

/** Settings that, if shared, would override a later node's entry in the stack file. */
const entryPaths = [
  /^HostnameConfig(\.hostname)?$/,
  /^machine\.network\.hostname$/,
  /^machine\.install(\.disk|$)/,
  /^UnattendedInstallConfig(\.provisioning\.diskSelector|$)/,
];

/** Settings that usually describe one machine: its links, disks and labels. */
const hardwarePaths = [
  /^machine\.(node(Labels|Annotations|Taints)|disks|systemDiskEncryption|network\.interfaces)/,
  /^(machine\.install|UnattendedInstall)/,
  /^(Link|Bond|VLAN|Bridge|Dummy|DHCP|Wireguard|Ethernet|\w*Volume|Swap)/,
  /^KubeNodeConfig\.(labels|annotations|taints)/,
];

/** Settings that Talos refuses on a worker, or that would be wrong or useless there. */
const controlPlanePaths = [
  /^(Layer2VIP|HCloudVIP|Etcd)/,
  /^Kube(?!let|Node|Span|Prism|Network|Cluster|CredentialProvider)/,
  /^cluster\.(?!network|discovery|clusterName|acceptedCAs|externalCloud|controlPlane\.endpoint)/,
  /^machine\.(controlPlane|pods|features\.kubernetesTalosAPIAccess)/,
  /node-role\.kubernetes\.io\/(control-plane|master)/,
];

/** Whether a value, which is undefined for a deletion, must stay in a node's own patch folder. */
export const isNodeIdentity = (path: string, value: unknown) =>
  matchesAny(entryPaths, path) || (path === "HostnameConfig.auto" && value !== undefined);

/** Whether a value is probably specific to one machine, such as a disk or a MAC address. */
export const isHardware = (path: string, value: unknown) =>
  matchesAny(hardwarePaths, path) || /\b(mac\(|link\.)/.test(JSON.stringify(value ?? ""));

/** Whether a value suits only control plane nodes. Used if there is no worker to compare with. */
export const isForControlPlane = (path: string, value: unknown) =>
  matchesAny(controlPlanePaths, path) || JSON.stringify(value ?? "").includes('"vip":');

/**
 * Returns the value that all nodes have, or that most nodes of each role have. The others then
 * override it. A majority is more than half, and at least three.
 */
export function commonValue(
  values: readonly { role: string; value: unknown }[],
): { value: unknown } | undefined {
  const [first, ...others] = [...Map.groupBy(values, ({ role }) => role).values()].map((peers) =>
    peers.find(({ value }) => {
      const count = peers.filter((peer) => isDeepStrictEqual(peer.value, value)).length;
      const isMajority = value !== undefined && count > Math.max(2, peers.length / 2);
      return count === peers.length || isMajority;
    }),
  );
  const agree = others.every((other) => other && isDeepStrictEqual(other.value, first?.value));
  return agree ? first : undefined;
}
