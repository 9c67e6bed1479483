/** Reads etcd's members, their health, and whether and in which format they hold data. */

import type { EtcdMember, EtcdStatus, MachineStatus, Service } from "../../clients/talos/api.ts";
import { type EtcdData, usesDefaultEtcd } from "../../machine-config/way-back.ts";
import { RetryableError } from "../../util/errors.ts";
import { sortVersions } from "../../util/versions.ts";
import { type Condition, condition, type Fault, requestFailed } from "../model/conditions.ts";
import type { ReadContext } from "../model/context.ts";
import { type NodeRef, nameOf } from "../model/declared.ts";
import { attempt, orUnknown } from "../model/wait.ts";
import { awaitsTime, type EtcdState, etcdSatisfies, etcdStateOf, serviceIn } from "./etcd-rules.ts";

/** Formats a member for messages: `c1 (10.60.0.10)`. */
export const memberName = ({ hostname, address }: EtcdMember) =>
  `${hostname || "an unnamed member"} (${address})`;

/**
 * Whether a member belongs to a node. A member that never started has no name, and is matched by
 * address.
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
 * Lists the addresses at which the other members reach a node's etcd.
 *
 * @throws {ClientError} If that etcd does not answer.
 */
export async function readPeerAddresses({ talos }: ReadContext, node: NodeRef): Promise<string[]> {
  const member = (await talos.etcdMembers(node.address)).find((each) => isMemberOf(node, each));
  return member ? [member.address, ...(member.otherAddresses ?? [])] : [];
}

/** A node's own etcd. `healthy` and `failing` are the result of Talos's health check. */
export interface LocalEtcd extends Pick<Service, "healthy" | "failing"> {
  readonly state: EtcdState;
}

/**
 * Reads the state of a node's own etcd, which needs no quorum.
 *
 * @throws {ClientError} If the node does not answer.
 */
export async function readLocalEtcd(
  { talos }: ReadContext,
  { address }: Pick<NodeRef, "address">,
): Promise<LocalEtcd> {
  const service = serviceIn(await talos.services(address), "etcd");
  const membership = service.state === "Running" ? undefined : await talos.etcdMembership(address);
  return { ...service, state: etcdStateOf(service, membership) };
}

/** Lists the control plane nodes that report that their etcd waits for the time. */
export async function findMembersAwaitingTime({ talos, cluster }: ReadContext): Promise<NodeRef[]> {
  const waits = async ({ address }: NodeRef) =>
    awaitsTime(serviceIn((await orUnknown(talos.services(address))) ?? [], "etcd"));
  const answers = await Promise.all(cluster.controlPlane.map(waits));
  return cluster.controlPlane.filter((_, index) => answers[index]);
}

/**
 * Whether a control plane node has etcd's data.
 *
 * @throws {RetryableError} If that is not known yet.
 */
export async function holdsEtcdData(context: ReadContext, node: NodeRef): Promise<boolean> {
  // Read the state before the directory: the state shows whether the disk is mounted.
  const etcd = await readLocalEtcd(context, node);
  if (await context.talos.hasEtcdData(node.address)) return true;
  if (etcdSatisfies(etcd, "empty means no data")) return false;
  throw new RetryableError(`its etcd is ${etcd.state} and has no data`);
}

/**
 * Reads the newest format that the data of any etcd member has, and which versions of Talos work
 * with it. The members convert their data together, so they also speak for a member that is down.
 */
export async function readEtcdData(context: ReadContext): Promise<EtcdData> {
  const { talos, cluster } = context;
  const readMember = async (node: NodeRef) => {
    const [status, system] = await Promise.all([
      readEtcdStatus(context, node),
      orUnknown(talos.systemState(node.address)),
    ]);
    const format = status?.storageVersion;
    return format ? [{ format, system }] : [];
  };
  const members = (await Promise.all(cluster.controlPlane.map(readMember))).flat();
  const storageVersion = sortVersions(members.map(({ format }) => format)).at(-1);
  const readBy = members.flatMap(({ format, system }) =>
    format === storageVersion && system && usesDefaultEtcd(system.active)
      ? system.talosVersion
      : [],
  );
  return { storageVersion, readBy };
}

/** Reads the status of a node's own member, which needs no quorum. Undefined without an answer. */
export const readEtcdStatus = ({ talos }: ReadContext, { address }: NodeRef) =>
  orUnknown(talos.etcdStatus(address));

/** An alarm under which etcd rejects writes. */
export type EtcdAlarm = "CORRUPT" | "NOSPACE";

/** Returns the gravest alarm that these members report. */
export const alarmIn = (statuses: readonly (EtcdStatus | undefined)[]): EtcdAlarm | undefined =>
  (["CORRUPT", "NOSPACE"] as const).find((alarm) =>
    statuses.some((status) => status?.errors.includes(alarm)),
  );

/** Reads `EtcdMemberHealthy` for each member, in their order. */
export async function checkMembers(
  context: ReadContext,
  { members, talosEndpoint }: Membership,
): Promise<Condition[]> {
  const ask = async (member: EtcdMember): Promise<MemberAnswers> => {
    const [answer, machine] = await Promise.all([
      attempt(context.talos.etcdStatus(member.address, talosEndpoint)),
      orUnknown(context.talos.machineStatus(member.address, talosEndpoint)),
    ]);
    const status = answer instanceof RetryableError ? { error: answer.message } : answer;
    return { member, status, machine };
  };
  return memberConditions(await Promise.all(members.map(ask)));
}

export interface MemberAnswers {
  readonly member: EtcdMember;
  readonly status: EtcdStatus | { readonly error: string };
  /** Undefined if the machine did not answer. */
  readonly machine: MachineStatus | undefined;
}

export function memberConditions(answers: readonly MemberAnswers[]): Condition[] {
  const leaders = new Set(
    answers.flatMap(({ status }) => ("error" in status ? [] : (status.leaderId ?? []))),
  );
  return answers.map((answer) => {
    const { member } = answer;
    const fault = findMemberFault(answer, leaders.size);
    return condition(
      { kind: "etcd member", name: member.hostname.toLowerCase() || member.address },
      "EtcdMemberHealthy",
      fault && { ...fault, message: `${memberName(member)} ${fault.message}` },
    );
  });
}

function findMemberFault(
  { member, status, machine }: MemberAnswers,
  leaderCount: number,
): Fault | undefined {
  if (member.learner) return { reason: "Learner", message: "is still a learner" };
  if ("error" in status) return requestFailed(`is unreachable: ${status.error}`);
  if (status.memberId !== member.id) {
    const message = `is not the member ${member.id} that etcd expects there`;
    return { reason: "OtherMember", message };
  }
  if (status.errors) return { reason: "Alarm", message: `reports: ${status.errors}` };
  if (!status.leaderId) return { reason: "NoLeader", message: "has no leader" };
  // A member whose node was told to reboot stays healthy for some seconds more.
  if (!machine) return requestFailed("is unreachable");
  if (!isUp(machine.stage)) return { reason: "GoingDown", message: `is ${machine.stage}` };
  if (leaderCount > 1)
    return { reason: "OtherLeader", message: "disagrees with others about the leader" };
  // A member that is cut off from some others can show a leader and no error, but serves no read.
  if (failsTalosCheck(machine))
    return { reason: "CheckFails", message: "fails Talos's health check" };
  return undefined;
}

/** Whether Talos's health check of etcd, which is a quorum read, fails in the machine's status. */
const failsTalosCheck = ({ unmetConditions }: MachineStatus) =>
  unmetConditions.some(
    ({ name, reason }) => name === "services" && reason.split(", ").includes("etcd not healthy"),
  );

/** Whether a Talos machine stage is one in which the machine is not about to go down. */
export const isUp = (stage: string | undefined) => stage === "running" || stage === "booting";
