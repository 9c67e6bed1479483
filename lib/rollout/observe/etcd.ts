/** Read-only checks of etcd's membership, health and quorum. */

import type { EtcdMember, EtcdStatus } from "../../clients/talos/api.ts";
import { RetryableError } from "../../util/errors.ts";
import type { ReadContext } from "../model/context.ts";
import { type NodeRef, nameOf } from "../model/declared.ts";
import { askEach, attempt, RolloutError, retryIfAny } from "../model/wait.ts";

/** Formats a member for messages: `c1 (10.60.0.10)`. */
export const memberName = ({ hostname, address }: EtcdMember) =>
  `${hostname || "an unnamed member"} (${address})`;

/**
 * Whether a member belongs to a node. One that never started has no name, and matches by address.
 */
export const isMemberOf = (node: NodeRef, { hostname, address }: EtcdMember) =>
  hostname ? hostname.toLowerCase() === node.hostname : address === node.address;

/** etcd's members, and the address of the node that listed them. */
export interface Membership {
  readonly members: readonly EtcdMember[];
  readonly talosEndpoint: string;
}

/**
 * Lists etcd's members through the first control plane node that answers, `preferred` first.
 *
 * @throws {RetryableError} With each node's error, if none answers.
 */
export async function readMembership(
  context: ReadContext,
  preferred?: NodeRef,
): Promise<Membership> {
  const others = context.cluster.controlPlane.filter(
    ({ address }) => address !== preferred?.address,
  );
  const causes: string[] = [];
  for (const node of preferred ? [preferred, ...others] : others) {
    const members = await attempt(context.talos.etcdMembers(node.address));
    if (!(members instanceof RetryableError)) return { members, talosEndpoint: node.address };
    causes.push(`${nameOf(node)}: ${members.message}`);
  }
  throw new RetryableError(causes.join("; "));
}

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
 * Whether a control plane node has etcd's data.
 *
 * @throws {RetryableError} If that is not known yet.
 */
export async function holdsEtcdData(
  { talos }: ReadContext,
  { address }: NodeRef,
): Promise<boolean> {
  // Read the state first. An empty directory is conclusive only in the state "Preparing", when the
  // disk is certain to be mounted.
  const etcd = (await talos.services(address)).find(({ name }) => name === "etcd");
  if (await talos.hasEtcdData(address)) return true;
  if (etcd?.state === "Preparing") return false;
  throw new RetryableError(`its etcd is ${etcd?.state ?? "not started"} and has no data`);
}

/** Returns one message for each unhealthy member. */
export async function findMemberProblems(
  context: ReadContext,
  { members, talosEndpoint }: Membership,
): Promise<string[]> {
  const addresses = members.map(({ address }) => address);
  const [statuses, machines] = await Promise.all([
    askEach(addresses, (batch) => context.talos.etcdStatuses(batch, talosEndpoint)),
    // A member whose node was told to reboot stays healthy for some seconds more.
    askEach(addresses, (batch) => context.talos.machineStatuses(batch, talosEndpoint)),
  ]);
  const leaders = new Set(
    statuses.flatMap((status) => (status instanceof RetryableError ? [] : (status.leaderId ?? []))),
  );

  return members.flatMap((member, index) => {
    const machine = machines[index];
    const stage = machine instanceof RetryableError ? "unreachable" : machine?.stage;
    const problem =
      problemOf(member, statuses[index] as EtcdStatus | RetryableError) ||
      (!isUp(stage) && `is ${stage}`) ||
      (leaders.size > 1 && "disagrees with others about the leader");
    return problem ? [`${memberName(member)} ${problem}`] : [];
  });
}

/** Whether a Talos machine stage is one in which the machine is not about to go down. */
export const isUp = (stage: string | undefined) => stage === "running" || stage === "booting";

function problemOf(member: EtcdMember, status: EtcdStatus | RetryableError): string | undefined {
  if (member.learner) return "is still a learner";
  if (status instanceof RetryableError) return `is unreachable: ${status.message}`;
  if (status.memberId !== member.id)
    return `is not the member ${member.id} that etcd expects there`;
  if (status.errors) return `reports: ${status.errors}`;
  return status.leaderId ? undefined : "has no leader";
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
  const etcd = (await context.talos.services(node.address)).find(({ name }) => name === "etcd");
  // If this node's etcd is already down, disrupting the node cannot harm quorum, and may repair it.
  if (etcd && ["Failed", "Finished", "Skipped"].includes(etcd.state)) return;
  if (etcd?.state !== "Running" && (await cannotStartEtcd(context, node))) return;

  const isRunning = etcd?.state === "Running";
  const { members, talosEndpoint } = await readMembership(context, isRunning ? node : undefined);
  const others = members.filter((member) => !isMemberOf(node, member));
  retryIfAny(await findMemberProblems(context, { members: others, talosEndpoint }));

  if (
    stopsEtcd &&
    members.length === 2 &&
    others.length === 1 &&
    !context.cluster.allowQuorumLoss
  ) {
    throw new RolloutError(
      `${nameOf(node)} cannot reboot: etcd has two members, and loses its quorum while one is ` +
        "down. Add a third control plane node, or run pulumi config set phoebe:allowQuorumLoss " +
        "true.",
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
