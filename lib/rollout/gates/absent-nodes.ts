/** Finds the nodes that do not answer, and adds them to the stop that they may have caused. */

import pMap from "p-map";
import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import type { ReadContext } from "../model/context.ts";
import { hostnamesOf, type NodeRef, nameOf } from "../model/declared.ts";
import { findNode, hostnameOfNode } from "../model/node-names.ts";
import { findMissingQuorum } from "../observe/etcd-rules.ts";
import { listNodes, tryApi } from "../observe/kubernetes.ts";
import { findMachine } from "../observe/observe.ts";
import { readBaseline } from "../observe/read-baseline.ts";
import { explainUnreachable, type UnreachableNode } from "../observe/unreachable.ts";
import { seemsBlocked } from "../plan/diagnosis/blocked-port.ts";
import { adviseOnLockOut } from "../plan/diagnosis/lost-data.ts";
import { adviseOnOtherAddress, bringBack } from "../stop/catalog.ts";
import { factsOf } from "../stop/error.ts";
import type { Remedy } from "../stop/remedy.ts";
import { remediesOf, type Stop, type StopNode, withRemedies } from "../stop/stop.ts";

/** A node that does not answer at its declared address. */
export interface AbsentNode extends UnreachableNode {
  readonly node: NodeRef;
  /** The advice for the case that the rollout's own change has cut the node off. */
  readonly lockOut?: readonly Remedy[];
  /** Whether its Node is Ready, so that probably only its Talos port is blocked. */
  readonly isPortBlocked?: boolean;
}

/** Selects the nodes that do not answer, each with its likely cause. */
export async function findAbsentNodes(
  context: ReadContext,
  nodes: readonly NodeRef[],
  kubeNodes: readonly KubernetesNode[],
): Promise<AbsentNode[]> {
  const read = async (node: NodeRef) => {
    const machine = await findMachine(context, node);
    if (machine.state !== "unreachable") return [];
    const kubeNode = findNode(kubeNodes, node);
    const absence = { ...(await explainUnreachable(context, node, machine, kubeNode)), node };
    const isExplained = absence.answersAt || absence.isRestarting;
    if (isExplained || !kubeNode) return absence;
    const baseline = await tryApi(context, readBaseline);
    const isPortBlocked = seemsBlocked(node, absence, kubeNode);
    return { ...absence, isPortBlocked, lockOut: adviseOnLockOut(node, kubeNode, baseline) };
  };
  return (await pMap(nodes, read, { concurrency: 8 })).flat();
}

export function describeAbsence({ node, reason, isPortBlocked }: AbsentNode): string {
  const absence = `${nameOf(node)} is unreachable (${reason})`;
  return isPortBlocked ? `${absence}, although its Node is Ready` : absence;
}

/** Lists the hostnames of the nodes whose Talos port seems blocked, for `Stop.portBlocked`. */
export const blockedAmong = (absent: readonly AbsentNode[]) =>
  absent.filter(({ isPortBlocked }) => isPortBlocked).map(({ node }) => node.hostname);

/** Builds the `Stop` for nodes that do not answer, with the advice that ends each absence. */
export function absenceStopOf(absent: readonly AbsentNode[]): Stop {
  const silent = absent.filter(({ answersAt }) => !answersAt).map(({ node }) => node.hostname);
  return {
    code: "unreachable",
    nodes: absent.map(({ node }) => node),
    portBlocked: blockedAmong(absent),
    facts: absent.map(({ node, reason }) =>
      absent.length > 1 ? `${node.hostname}: ${reason}` : reason,
    ),
    remedies: [
      ...(silent.length > 0 ? bringBack(silent) : []),
      ...absent.flatMap((each) => (each.answersAt ? adviseOnOtherAddress(each.node, each) : [])),
    ],
  };
}

/**
 * Adds the nodes that do not answer to the stop of a timeout or a halt. If their absence is
 * certainly the cause, returns a stop about that absence instead.
 *
 * @param peers - The nodes to look for. Empty for a new cluster.
 */
export async function withAbsentNodes(
  context: ReadContext,
  peers: readonly NodeRef[],
  stop: Stop,
): Promise<Stop> {
  if (peers.length === 0) return stop;
  const kubeNodes = await tryApi(context, listNodes);
  const isApiDown = kubeNodes === undefined;
  const { controlPlane } = context.cluster;
  // A paused control plane node is still a member of etcd, so its absence may take the API down.
  const paused = isApiDown ? controlPlane.filter((node) => !isAmong(peers, node)) : [];
  const absent = await findAbsentNodes(context, [...peers, ...paused], kubeNodes ?? []);
  const absentNodes = absent.map(({ node }) => node);
  const { nodes: named = [], facts = [], remedies = [], changed } = stop;

  // All nodes that the stop names answer at other addresses, which is the cause.
  const elsewhere = absent.filter(({ answersAt }) => answersAt).map(({ node }) => node);
  if (named.length > 0 && named.every((node) => isAmong(elsewhere, node)))
    return { ...absenceStopOf(absent), changed };

  // Nothing answers. The cluster may well be healthy, and only this computer cut off. A stop that
  // names all these nodes already says so, and has the advice for them.
  const isCutOff = isApiDown && absent.length === peers.length + paused.length;
  const namesAllAbsent = absentNodes.every((node) => isAmong(named, node));
  if (isCutOff && !namesAllAbsent) {
    const advice = [...remedies, ...bringBack(hostnamesOf(absentNodes))];
    return { ...stop, facts: ["no node can be reached", ...facts], remedies: advice };
  }

  // The Kubernetes API is down because too many etcd members are absent.
  const neededForQuorum = findMissingQuorum(controlPlane, (node) => isAmong(absentNodes, node));
  if (isApiDown && named.length === 0 && neededForQuorum.length > 0) {
    const absence = absenceStopOf(absent);
    const lastError = factsOf(stop).slice(-1);
    const specific = remediesOf(stop).filter(({ action }) => !["wait", "repair"].includes(action));
    return withRemedies({ ...absence, facts: [...(absence.facts ?? []), ...lastError] }, specific);
  }

  // Add the absences that are news. The stop has advice for the nodes that it names, but not for a
  // node that has lost its declared address (`movedTo`), as opposed to just answering at another.
  const news = absent.filter(({ node, movedTo }) => movedTo || !isAmong(named, node));
  const lockOuts = absent.flatMap(({ lockOut = [] }) => lockOut);
  return {
    ...stop,
    portBlocked: blockedAmong(absent),
    facts: [...facts, ...news.map(describeAbsence)],
    remedies: [...remedies, ...(absenceStopOf(news).remedies ?? []), ...lockOuts],
  };
}

/** Returns the advice to remove those of these Nodes that the stack file no longer declares. */
export function adviseOnUndeclared(
  { declaredNodes }: ReadContext,
  names: readonly string[],
): Remedy[] {
  if (!declaredNodes) return [];
  const hostnames = [...new Set(names.map((name) => hostnameOfNode(declaredNodes, name)))].filter(
    (hostname) => !isAmong(declaredNodes, { hostname }),
  );
  return hostnames.length > 0 ? [{ action: "remove-node", because: "undeclared", hostnames }] : [];
}

const isAmong = (nodes: readonly StopNode[], { hostname }: StopNode) =>
  nodes.some((node) => node.hostname === hostname);
