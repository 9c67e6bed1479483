/**
 * Says whether a control plane node can go back a minor version of Talos, and so to an older etcd.
 * etcd converts its data once every member runs a new minor version. From then on, the older etcd
 * exits at its start.
 *
 * @see https://etcd.io/docs/v3.6/upgrades/upgrade_3_6/#rollback
 */

import { defaultEtcdOf, minorOf } from "../util/versions.ts";
import { documentsIn } from "./parse.ts";
import { readSetting } from "./read.ts";

/**
 * Returns the minor version of the etcd that a node runs, such as `3.7`: that of the image in its
 * config, or else Talos's default. Undefined if it is unknown.
 */
export function etcdVersionOf(talosVersion: string, config: string): string | undefined {
  const image = readSetting(documentsIn(config), "etcdImage");
  return image ? /:v?(\d+\.\d+)\./.exec(String(image))?.[1] : defaultEtcdOf(talosVersion);
}

/**
 * Whether a node's etcd is known to start with this version of Talos.
 *
 * @param configs - The configs with which the node would run that version.
 * @param storageVersion - The format of etcd's data, such as `3.6.0`. Undefined if it is unknown.
 */
export function canReadEtcdData(
  talosVersion: string,
  configs: readonly string[],
  storageVersion: string | undefined,
): boolean {
  if (!storageVersion) return false;
  return configs
    .map((config) => etcdVersionOf(talosVersion, config))
    .every((etcd) => etcd !== undefined && minorOf(etcd) >= minorOf(storageVersion));
}
