/**
 * Establishes that etcd has lost quorum, and which nodes still have its data. An unreachable node
 * is never taken as evidence of either. Every control plane node must answer, and report etcd as
 * failing, stopped or empty.
 */

import { findUndeclaredControlPlane } from "../../rollout/actions/bootstrap.ts";
import type { Context } from "../../rollout/model/context.ts";
import { type NodeRef, type NodeSpec, nameOf } from "../../rollout/model/declared.ts";
import { mayProbe } from "../../rollout/model/probe-subnet.ts";
import { orUnknown, waitFor } from "../../rollout/model/wait.ts";
import { readLocalEtcd } from "../../rollout/observe/etcd.ts";
import { etcdSatisfies } from "../../rollout/observe/etcd-rules.ts";
import { StopError } from "../../rollout/stop/error.ts";
import { RetryableError } from "../../util/errors.ts";
import { type IdentifiedMachine, readFromAllNodes, readIdentifiedMachine } from "../wipe.ts";
import type { VerifiedSnapshot } from "./snapshot-file.ts";

/** A control plane node during a restore. */
export interface Member {
  readonly node: NodeSpec;
  /** The machine, if it has this cluster's config. Undefined in maintenance mode. */
  readonly machine?: IdentifiedMachine;
  /**
   * - `empty`: it has no data, and waits for a cluster to join.
   * - `stopped-without-data`: it has no data, and etcd has stopped.
   * - `failing-with-data`: it has data, and Talos reports that etcd is failing.
   * - `has-quorum`: it has a leader. Only `readMembers` returns this.
   */
  readonly etcd: "empty" | "stopped-without-data" | "failing-with-data" | "has-quorum";
}

/** etcd works, and the user has not asked to replace it. */
export class EtcdHasQuorumError extends StopError {}

/** Reads the state of etcd on each control plane node. */
export const readMembers = (context: Context, nodes: readonly NodeSpec[]) =>
  readFromAllNodes(context, nodes, (node) => readMember(context, node));

/**
 * Like `readMembers`, but requires that no member has quorum.
 *
 * @throws {EtcdHasQuorumError} If any member has quorum, even while others do not answer.
 */
export function readMembersWithoutQuorum(
  context: Context,
  nodes: readonly NodeSpec[],
): Promise<Member[]> {
  return readFromAllNodes(context, nodes, async (node) => {
    const member = await readMember(context, node);
    if (member.etcd === "has-quorum") throw hasQuorumError(node);
    return member;
  });
}

async function readMember(context: Context, node: NodeSpec): Promise<Member> {
  const machine = await readIdentifiedMachine(context, node);
  return { node, machine, etcd: machine ? await readEtcdState(context, node) : "empty" };
}

/**
 * Like `readMembersWithoutQuorum`, but watches for a while: after a power cut, quorum returns by
 * itself.
 */
export async function confirmQuorumLost(context: Context, nodes: readonly NodeSpec[]) {
  const members = await readMembersWithoutQuorum(context, nodes);
  if (members.every(({ machine }) => !machine)) return members;

  const seconds = context.cluster.nodeTimeoutSeconds / 10;
  const end = context.clock.now() + seconds;
  const check = async () => {
    const isOver = context.clock.now() >= end;
    const current = await readMembersWithoutQuorum(context, nodes);
    if (!isOver) throw new RetryableError("no quorum so far");
    return current;
  };
  return waitFor(context, `etcd to stay without quorum for ${seconds} s`, check, {
    timeoutSeconds: context.cluster.nodeTimeoutSeconds,
  });
}

async function readEtcdState(context: Context, node: NodeRef): Promise<Member["etcd"]> {
  const { talos } = context;
  const { address } = node;
  const etcd = await readLocalEtcd(context, node);
  if (etcdSatisfies(etcd, "is running")) {
    // The health check is a quorum read, but it lags and flaps under load.
    const status = await orUnknown(talos.etcdStatus(address));
    if (status?.leaderId) return "has-quorum";
    if (etcd.failing) return "failing-with-data";
    throw new RetryableError("Talos does not report its etcd as unhealthy");
  }

  const hasData = await talos.hasEtcdData(address);
  if (etcdSatisfies(etcd, "has ended"))
    return hasData ? "failing-with-data" : "stopped-without-data";
  if (etcdSatisfies(etcd, "empty means no data") && !hasData) return "empty";
  const failures = await talos.componentFailures(address, node.role);
  if (failures.some(({ component }) => component === "etcd"))
    return hasData ? "failing-with-data" : "stopped-without-data";
  throw new RetryableError(`its etcd is ${etcd.state}, and may still start`);
}

const hasQuorumError = (node: NodeRef) =>
  new EtcdHasQuorumError({ code: "has-quorum", nodes: [node] });

/** Selects the etcd members that no declared node has the hostname or the address of. */
export const undeclaredAmong = (members: VerifiedSnapshot["members"], nodes: readonly NodeRef[]) =>
  members.filter((member) =>
    nodes.every((node) => node.hostname !== member.hostname && node.address !== member.address),
  );

/** The warning for an undeclared member that does not answer, and so may still have its data. */
export const warnOfFormerMember = (member: Omit<NodeRef, "role">) =>
  `${nameOf(member)} was an etcd member. Never start it from its old disk.`;

/**
 * Checks that no control plane node outside the stack file is alive.
 *
 * @param configured - The nodes whose cluster discovery is queried.
 * @param undeclaredMembers - Undeclared etcd members, which are probed.
 */
export async function assertNoUndeclaredMembers(
  context: Context,
  configured: readonly NodeRef[],
  undeclaredMembers: readonly Omit<NodeRef, "role">[],
): Promise<void> {
  const alive = await waitFor(context, "cluster discovery", () =>
    findUndeclaredControlPlane(context, configured),
  );
  for (const member of undeclaredMembers) {
    if (!mayProbe(context, member.address)) continue;
    if ((await context.talos.probe(member.address)) === "trusted") alive.push(nameOf(member));
  }
  if (alive.length === 0) return;
  throw new StopError({ code: "undeclared-control-plane", facts: alive });
}
