/** Decides whether etcd's members allow a disruption. */

import { lastingAdvice } from "../../config/allow.ts";
import { retryUnlessMet } from "../model/conditions.ts";
import { allowedIn, type ReadContext } from "../model/context.ts";
import { type NodeRef, nameOf } from "../model/declared.ts";
import { AdvisedError, RolloutError } from "../model/wait.ts";
import {
  checkMembers,
  isMemberOf,
  type Membership,
  memberName,
  readMembership,
} from "../observe/etcd.ts";
import { etcdSatisfies, etcdServiceIn } from "../observe/etcd-rules.ts";

/**
 * Compares etcd's members with the declared control plane.
 *
 * @throws {RolloutError} If etcd has a member that the stack does not declare.
 */
export function assertMembersDeclared({ cluster }: ReadContext, { members }: Membership): void {
  const undeclared = members.filter(
    (member) => !cluster.controlPlane.some((node) => isMemberOf(node, member)),
  );
  if (undeclared.length === 0) return;
  throw new RolloutError(
    `etcd has members that are not declared here: ${undeclared.map(memberName).join(", ")}. ` +
      "They count towards its quorum, and may belong to another stack with the same secrets. " +
      `Declare them, or run phoebe remove-node ${undeclared[0]?.hostname || "<hostname>"} ` +
      "with --reset, or with --lost if the machine is permanently gone.",
  );
}

/**
 * Checks that every member other than this node's is healthy.
 *
 * @param stopsEtcd - Whether the member stops temporarily. With two members, that loses quorum.
 * @throws {RetryableError} Names the unhealthy members.
 */
export async function assertQuorumWithout(
  context: ReadContext,
  node: NodeRef,
  stopsEtcd: boolean,
): Promise<void> {
  const etcd = etcdServiceIn(await context.talos.services(node.address));
  const isRunning = etcdSatisfies(etcd, "is running");
  // If this node's etcd is already down, disrupting the node cannot harm quorum, and may repair it.
  if (etcdSatisfies(etcd, "is out of the quorum")) return;
  if (!isRunning && (await cannotStartEtcd(context, node))) return;

  const { members, talosEndpoint } = await readMembership(context, isRunning ? node : undefined);
  const others = members.filter((member) => !isMemberOf(node, member));
  const conditions = await checkMembers(context, { members: others, talosEndpoint });
  // Members that are cut off from each other all fail Talos's check, and one has to be fixed first.
  // That is allowed if its etcd keeps running.
  const mayBeRepair = etcd.failing && !stopsEtcd;
  retryUnlessMet(conditions.filter(({ reason }) => !mayBeRepair || reason !== "CheckFails"));

  const losesQuorum = stopsEtcd && members.length === 2 && others.length === 1;
  if (losesQuorum && !allowedIn(context).includes("quorum/two-nodes")) {
    throw new AdvisedError(
      `${nameOf(node)} cannot reboot: etcd has two members, and loses its quorum while one is ` +
        `down. Add a third control plane node.\n${lastingAdvice("To reboot anyway", ["quorum/two-nodes"])}`,
    );
  }
}

/**
 * Whether a node's etcd is broken rather than still starting. Always true for a cluster's only
 * control plane node, because there are no other members to check.
 */
async function cannotStartEtcd(context: ReadContext, node: NodeRef): Promise<boolean> {
  if (context.cluster.controlPlane.every(({ address }) => address === node.address)) return true;
  const failures = await context.talos.componentFailures(node.address, node.role);
  return failures.some(({ component }) => component === "etcd" || component === "boot");
}
