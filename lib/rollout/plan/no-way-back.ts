/** Finds the step after which the control plane has to keep a new minor version of Talos. */

import { pinsEtcd } from "../../machine-config/etcd-version.ts";
import { defaultEtcdOf, minorOf } from "../../util/versions.ts";
import { isControlPlane } from "../model/declared.ts";
import type { Action, NoWayBack } from "../model/plan.ts";
import type { RunningNode } from "../observe/running.ts";

/**
 * Finds the upgrade that gives the last member a new minor version of etcd, upon which etcd converts
 * its data. Undefined if a member stays behind, or if etcd is known to keep its minor version.
 */
export function findNoWayBack(
  actions: readonly Action[],
  running: readonly RunningNode[],
): NoWayBack | undefined {
  const members = running.filter(({ node }) => isControlPlane(node));
  const upgrades = actions
    .filter((action) => action.type === "upgrade")
    .filter(({ from, to }) => minorOf(from) < minorOf(to))
    .filter(({ hostname }) => members.some(({ node }) => node.hostname === hostname));
  const last = upgrades.at(-1);
  if (!last) return undefined;

  const isBehind = ({ observedNode }: RunningNode) =>
    minorOf(observedNode.talosVersion) < minorOf(last.to);
  const etcd = defaultEtcdOf(last.to);
  const keepsEtcd =
    (etcd && etcd === defaultEtcdOf(last.from)) ||
    members.every(({ node }) => pinsEtcd(node.machineConfig));
  if (keepsEtcd || members.filter(isBehind).length > upgrades.length) return undefined;

  const canary = running.find(({ node }) => !isControlPlane(node) && !node.paused)?.node.hostname;
  return { hostname: last.hostname, canary: running.every(isBehind) ? canary : undefined };
}
