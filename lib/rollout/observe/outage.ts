/** Asks Talos whether the Kubernetes API is down, or only unreachable from this computer. */

import type { ReadContext } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { orUnknown } from "../model/wait.ts";
import { readEtcdStatus, readLocalEtcd } from "./etcd.ts";
import { etcdSatisfies, findMissingQuorum } from "./etcd-rules.ts";

/**
 * Whether Talos reports that every API server is down, or that etcd has no quorum. Without a quorum,
 * an API server can keep running for long, but serves nothing.
 *
 * @param asked - The control plane nodes to ask. Nothing is known about the others.
 */
export async function isApiDown(
  context: ReadContext,
  asked: readonly NodeRef[] = context.cluster.controlPlane,
): Promise<boolean> {
  const { talos, cluster } = context;
  const readServer = async ({ address }: NodeRef) => {
    const state = (await orUnknown(talos.apiServerState(address))) ?? "unknown";
    if (state !== "unknown") return state;
    // A machine in maintenance mode does not answer that request, and has no API server.
    return (await orUnknown(talos.maintenanceStage(address))) === "maintenance" ? "blank" : state;
  };
  const servers = await Promise.all(asked.map(readServer));
  const downCount = servers.filter((state) => state === "down" || state === "blank").length;
  if (downCount === cluster.controlPlane.length) return true;

  const readOf = (node: NodeRef, index: number) =>
    servers[index] === "blank" ? "empty" : readVote(context, node);
  const votes = await Promise.all(asked.map(readOf));
  if (votes.includes("has a leader")) return false;
  const voteOf = (node: NodeRef) => votes[asked.indexOf(node)];
  // A node without data may be one that has yet to join, so it counts on neither side.
  const members = cluster.controlPlane.filter((node) => voteOf(node) !== "empty");
  const isAbsent = (node: NodeRef) => voteOf(node) === "stopped" || voteOf(node) === "leaderless";
  return findMissingQuorum(members, isAbsent).length > 0;
}

/** Lists the members whose etcd is stopped, unless enough others are known to run for a quorum. */
export async function findStoppedQuorum(context: ReadContext): Promise<NodeRef[]> {
  const { controlPlane } = context.cluster;
  const votes = await Promise.all(controlPlane.map((node) => readVote(context, node)));
  const voteOf = (node: NodeRef) => votes[controlPlane.indexOf(node)];
  const runs = (node: NodeRef) => voteOf(node) === "has a leader" || voteOf(node) === "leaderless";
  const missing = findMissingQuorum(controlPlane, (node) => !runs(node));
  return missing.filter((node) => voteOf(node) === "stopped");
}

/** What a node's etcd says about the quorum. */
type Vote = "has a leader" | "leaderless" | "stopped" | "empty" | "unknown";

async function readVote(context: ReadContext, node: NodeRef): Promise<Vote> {
  const etcd = await orUnknown(readLocalEtcd(context, node));
  if (!etcd) return "unknown";
  if (etcd.state === "joining") return "empty";
  if (!etcdSatisfies(etcd, "is running")) return "stopped";
  const status = await readEtcdStatus(context, node);
  // An etcd that has started without a quorum answers no request, and fails Talos's health check.
  if (!status) return etcd.failing ? "leaderless" : "unknown";
  return status.leaderId ? "has a leader" : "leaderless";
}
