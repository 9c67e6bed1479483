/** Decides whether etcd's members allow a disruption, and explains a stop that etcd has caused. */

import { retryUnlessMet } from "../model/conditions.ts";
import { allowedIn, type ReadContext } from "../model/context.ts";
import { hostnamesOf, type NodeRef } from "../model/declared.ts";
import { explainNodes } from "../observe/causes.ts";
import {
  checkMembers,
  isMemberOf,
  type Membership,
  memberName,
  readLocalEtcd,
  readMembership,
} from "../observe/etcd.ts";
import { etcdSatisfies } from "../observe/etcd-rules.ts";
import { baselineIn, type Observed, observe } from "../observe/observe.ts";
import { exitedStates, membersIn, readEtcdSymptoms } from "../observe/symptoms.ts";
import { findEtcdOutage, findStoppedMembers } from "../plan/diagnosis/etcd-faults.ts";
import { StopError } from "../stop/error.ts";
import { allowPermanentlyOrForRun } from "../stop/override-remedies.ts";
import { kindOf, type Stop } from "../stop/stop.ts";
import { findSnapshotToAdvise } from "./snapshot.ts";

/**
 * Compares etcd's members with the declared control plane.
 *
 * @throws {StopError} If etcd has a member that the stack does not declare.
 */
export function assertMembersDeclared({ cluster }: ReadContext, { members }: Membership): void {
  const undeclared = members.filter(
    (member) => !cluster.controlPlane.some((node) => isMemberOf(node, member)),
  );
  if (undeclared.length === 0) return;
  const first = undeclared[0]?.hostname;
  throw new StopError({
    code: "undeclared-members",
    facts: undeclared.map(memberName),
    remedies: [{ action: "remove-node", because: "undeclared", hostnames: first ? [first] : [] }],
  });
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
  const etcd = await readLocalEtcd(context, node);
  const isRunning = etcdSatisfies(etcd, "is running");
  // If this node's etcd is already down, disrupting the node cannot harm quorum, and may repair it.
  if (etcdSatisfies(etcd, "is out of the quorum")) return;
  if (!isRunning && (await cannotStartEtcd(context, node))) return;

  const { members, talosEndpoint } = await readMembership(context, isRunning ? node : undefined);
  const others = members.filter((member) => !isMemberOf(node, member));
  const conditions = await checkMembers(context, { members: others, talosEndpoint });
  // Members that are cut off from each other all fail Talos's health check, and one of them has to
  // be fixed first. So ignore that check if this member fails it too, and keeps running.
  const mayBeRepair = etcd.failing && !stopsEtcd;
  const withoutTalosCheck = conditions.filter(({ reason }) => reason !== "CheckFails");
  retryUnlessMet(mayBeRepair ? withoutTalosCheck : conditions);

  const losesQuorum = stopsEtcd && members.length === 2 && others.length === 1;
  if (losesQuorum && !allowedIn(context).includes("quorum/two-nodes")) {
    throw new StopError({
      code: "two-members",
      nodes: [node],
      remedies: allowPermanentlyOrForRun("quorum/two-nodes", context.overrides.allow),
    });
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

/**
 * Diagnoses etcd as `phoebe status` does. If the stop is that of a wait, the facts also quote the
 * errors on the nodes whose etcd has exited, and on nodes that block the `peers` or `etcd` gate.
 */
export async function readDiagnosis(
  context: ReadContext,
  observed: Observed,
  stop: Stop,
  peers: readonly NodeRef[],
) {
  const etcd = await readEtcdSymptoms(context, observed);
  const outage = findEtcdOutage(etcd, findSnapshotToAdvise(context));
  const findings = outage ? [outage] : findStoppedMembers(etcd, baselineIn(observed));
  const exited = hostnamesOf(membersIn(etcd, ...exitedStates));
  const isAtGate = stop.code === "peer-down" || stop.code === "etcd-member-unhealthy";
  const failing = isAtGate ? [...exited, ...hostnamesOf(stop.nodes ?? [])] : exited;
  const quoted = withControlPlane(context, peers).filter(
    ({ hostname }) =>
      failing.includes(hostname) && observed.nodes.get(hostname)?.state !== "unreachable",
  );
  const errors = stop.waited ? await explainNodes(context, quoted) : [];
  return {
    etcd,
    outage,
    exited,
    /** The hostnames of the members whose fault is known, for `Stop.diagnosed`. */
    diagnosed: [...exited, ...hostnamesOf(membersIn(etcd, "awaits time"))],
    facts: [...findings.map(({ message }) => message), ...errors],
    remedies: findings.flatMap((finding) => finding.remedies),
  };
}

/** Returns the whole control plane, including its paused nodes, and the rest of `nodes`. */
export const withControlPlane = ({ cluster }: ReadContext, nodes: readonly NodeRef[]) => [
  ...cluster.controlPlane,
  ...nodes.filter(({ hostname }) => !hostnamesOf(cluster.controlPlane).includes(hostname)),
];

/** Adds the diagnosis of etcd to a stop, unless the stop is of a kind that etcd cannot cause. */
export async function withEtcdDiagnosis(
  context: ReadContext,
  peers: readonly NodeRef[],
  stop: Stop,
): Promise<Stop> {
  const topics = ["unreachable", "unhealthy", "api", "etcd", "peers", "regression"];
  const mayBeDueToEtcd = stop.code === "blocked" || topics.includes(kindOf(stop).topic ?? "");
  if (!mayBeDueToEtcd) return stop;
  const observed = await observe(context, context.cluster.controlPlane);
  const diagnosis = await readDiagnosis(context, observed, stop, peers);
  const { outage, facts, remedies, diagnosed } = diagnosis;
  if (outage?.check === "etcd-alarm" && stop.code === "api-unavailable")
    return { ...stop, code: "etcd-alarm", facts, remedies };

  // Without an answer from the Kubernetes API, it is not known that the nodes are not Ready.
  const lacksApi = stop.code === "nodes-not-ready" && observed.api.state === "unknown";
  // Drop the advice to reinstall during an etcd outage, because the node could not join again.
  const own = stop.remedies?.filter(({ action }) => !outage || action !== "reinstall") ?? [];
  return {
    ...stop,
    code: lacksApi ? "api-unavailable" : stop.code,
    facts: [...facts, ...(stop.facts ?? [])],
    remedies: [...own, ...remedies],
    diagnosed,
  };
}
