/**
 * Says whether a node can go back to an earlier version of Talos or Kubernetes.
 *
 * Both can go back a patch version, and Talos also one minor version. On a control plane node, that
 * may bring an older etcd. etcd converts its data once every member runs a new minor version. From
 * then on, the older etcd exits at its start.
 *
 * @see https://etcd.io/docs/v3.6/upgrades/upgrade_3_6/#rollback
 */

import { defaultEtcdOf, isMinorDowngrade, isPatchDowngrade, minorOf } from "../util/versions.ts";
import { documentsIn } from "./parse.ts";
import { readSetting } from "./read.ts";

/** A running version that is newer than the declared one. */
export interface Downgrade {
  readonly product: "Talos" | "Kubernetes";
  readonly running: string;
  readonly declared: string;
}

/** What etcd's members show about their data. */
export interface EtcdData {
  /** The data's format, such as `3.6.0`. Undefined if no member has answered. */
  readonly storageVersion?: string;
  /** The versions of Talos whose default etcd is running with that format on some member. */
  readonly readBy?: readonly string[];
}

/** Whether a downgrade is possible. Only `open` permits it. */
export type WayBack =
  | "open"
  | "too far"
  /** The older etcd cannot read the data. */
  | "etcd converted"
  /** Unknown, because no member has reported the data's format. */
  | "format unknown"
  /** Unknown, because neither phoebe nor the cluster knows which etcd the node would get. */
  | "etcd unknown";

/**
 * Says whether a node can make a downgrade.
 *
 * @param member - For a member of etcd: the data, and the configs with which the node would run the
 *   older Talos. Without it, only the versions are judged.
 */
export function wayBackOf(
  { product, running, declared }: Downgrade,
  member?: EtcdData & { readonly configs: readonly string[] },
): WayBack {
  if (isPatchDowngrade(running, declared)) return "open";
  if (product !== "Talos" || !isMinorDowngrade(running, declared)) return "too far";
  if (!member) return "open";

  const { configs, storageVersion, readBy = [] } = member;
  if (!storageVersion) return "format unknown";
  const isProven = readBy.some((version) => minorOf(version) === minorOf(declared));
  const answers = configs.map((config): WayBack => {
    // A known version counts first: a member may still run an image that its config no longer has.
    const etcd = etcdVersionOf(declared, config);
    if (etcd) return minorOf(etcd) >= minorOf(storageVersion) ? "open" : "etcd converted";
    return isProven && usesDefaultEtcd(config) ? "open" : "etcd unknown";
  });
  return answers.find((answer) => answer !== "open") ?? "open";
}

/**
 * Returns the minor version of the etcd that a node runs, such as `3.7`: that of the image in its
 * config, or else Talos's default. Undefined if it is unknown.
 */
export function etcdVersionOf(talosVersion: string, config: string): string | undefined {
  const image = etcdImageIn(config);
  return image ? /:v?(\d+\.\d+)\./.exec(String(image))?.[1] : defaultEtcdOf(talosVersion);
}

/** Whether a new config changes etcd's image, to one that is not known to be at least as new. */
export function mayLowerEtcd(talosVersion: string, active: string, declared: string): boolean {
  if (active === declared || etcdImageIn(active) === etcdImageIn(declared)) return false;
  const [from, to] = [etcdVersionOf(talosVersion, active), etcdVersionOf(talosVersion, declared)];
  return !from || !to || minorOf(to) < minorOf(from);
}

/** Whether a version of etcd is more than one minor version after another. */
export const skipsEtcdMinor = (from: string | undefined, to: string | undefined): boolean =>
  from !== undefined && to !== undefined && minorOf(to) > minorOf(from) + 1;

/** Whether only the format of etcd's data can tell if a node's declared etcd starts with that data. */
export function mayMisfitEtcdData(
  { talosVersion, active }: { readonly talosVersion: string; readonly active: string },
  declared: { readonly talosVersion?: string; readonly machineConfig?: string },
): boolean {
  const { machineConfig = active } = declared;
  const next = etcdVersionOf(declared.talosVersion ?? talosVersion, machineConfig);
  return (
    mayLowerEtcd(talosVersion, active, machineConfig) ||
    skipsEtcdMinor(etcdVersionOf(talosVersion, active), next)
  );
}

/** Whether a config leaves the version of etcd to Talos. */
export const usesDefaultEtcd = (config: string) => !etcdImageIn(config);

const etcdImageIn = (config: string) => readSetting(documentsIn(config), "etcdImage");
