/** Says who etcd's members are, and what that means for the reboots of a run. */

import type { EtcdMember } from "../../clients/talos/api.ts";
import { type Declared, isControlPlane, type NodeRef } from "../model/declared.ts";
import { type Action, type EtcdMembers, stopsEtcd } from "../model/plan.ts";
import { mayHaveJoined, nodeObjectOf, type Observed } from "../observe/observe.ts";
import { runbook } from "../stop/catalog.ts";

/**
 * Returns the members that etcd has listed. Without that list, assumes that every control plane
 * node that has joined or has a Node is a member: a machine stays a member when it is switched off
 * or loses its disk.
 */
export function findEtcdMembers(
  { nodes }: Declared,
  observed: Observed,
  listed: readonly EtcdMember[] | undefined,
): EtcdMembers {
  if (listed) {
    const names = listed.map(({ hostname, address }) => hostname.toLowerCase() || address);
    return { names, source: "etcd" };
  }
  const isMember = (node: NodeRef) =>
    mayHaveJoined(observed.nodes.get(node.hostname)) || nodeObjectOf(observed, node);
  const members = nodes.filter(isControlPlane).filter(isMember);
  return { names: members.map(({ hostname }) => hostname), source: "inference" };
}

/** Lists the members that etcd has after the run's repairs. A reinstalled node joins again. */
export function membersAfterRepairs(
  { cluster }: Declared,
  { names }: EtcdMembers,
  actions: readonly Action[],
): string[] {
  const reinstalled = cluster.controlPlane
    .map(({ hostname }) => hostname)
    .filter((hostname) => isReinstalled(hostname, actions));
  return [...new Set([...names, ...reinstalled])];
}

const isReinstalled = (hostname: string, actions: readonly Action[]) =>
  actions.some(
    (action) =>
      action.hostname === hostname && action.phase === "repair" && action.type === "install",
  );

/**
 * If the run stops an etcd member, warns about members that are down, and warns if the member
 * list is only inferred.
 */
export function findEtcdWarnings(
  observed: Observed,
  { names, source }: EtcdMembers,
  actions: readonly Action[],
): string[] {
  if (!actions.some((action) => stopsEtcd(action) && names.includes(action.hostname))) return [];
  const isDown = (hostname: string) => {
    const state = observed.nodes.get(hostname)?.state;
    return (
      state === "unreachable" || (state === "maintenance" && !isReinstalled(hostname, actions))
    );
  };
  const warnings = names
    .filter(isDown)
    .map(
      (hostname) =>
        `no control plane node reboots or restarts etcd while the etcd member of ${hostname} is ` +
        `down, even if it is paused. Bring it back, or remove it. See ${runbook.etcd}`,
    );
  if (source === "inference")
    warnings.push(`etcd did not list its members, so this plan assumes ${names.join(", ")}`);
  return warnings;
}
