/**
 * The probe of the pod network. A node exchanges data (transfer.ts) with two other nodes, its
 * partners, because a firewall often treats the roles differently, and a wrong MTU only shows
 * between two nodes that both have it.
 */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { setsMtu } from "../../machine-config/leftovers.ts";
import { RetryableError } from "../../util/errors.ts";
import type { Fault } from "../model/conditions.ts";
import type { Context } from "../model/context.ts";
import { isControlPlane, type NodeRef } from "../model/declared.ts";
import { warn } from "../model/events.ts";
import { findNode } from "../model/node-names.ts";
import { hasOurCordon } from "../model/node-state.ts";
import { attempt } from "../model/wait.ts";
import { isNodeReady, listNodes } from "../observe/kubernetes.ts";
import { connectToTestPod, type NetworkOutcome } from "./probe-network.ts";
import { faultOfError, type ProbedNode, type ProbeTarget } from "./probe-pod.ts";
import { transfer } from "./transfer.ts";

/** A declared node that has a Node. */
interface JoinedNode extends NodeRef {
  readonly kubeNode: KubernetesNode;
}

/**
 * Chooses up to two partners for a node: the nearest node of each role that precedes it. That node
 * has usually just got the same change. The first node is preceded by the last.
 *
 * @param nodes - The possible partners and the node itself, in the order of the stack file.
 */
function choosePartners(node: JoinedNode, nodes: readonly JoinedNode[]): JoinedNode[] {
  const index = nodes.indexOf(node);
  const ready = [...nodes.slice(index + 1), ...nodes.slice(0, index)]
    .reverse()
    .filter(({ kubeNode }) => isNodeReady(kubeNode));
  // A node that phoebe has cordoned is being changed, and a test pod would hold up its drain.
  const settled = ready.filter(({ kubeNode }) => !hasOurCordon(kubeNode));
  const candidates = settled.length > 0 ? settled : ready;
  const nearest = [node, ...candidates].flatMap(
    ({ role }) => candidates.find((each) => each.role === role) ?? [],
  );
  return [...new Set([...nearest, ...candidates])].slice(0, 2);
}

const isFault = (outcome: NetworkOutcome) => typeof outcome !== "string";
const isFailure = (outcome: NetworkOutcome): outcome is Fault =>
  isFault(outcome) && outcome.status !== "Unknown";

/**
 * Tests that a node's pods exchange data with the pods of its partners. If that works with only one
 * partner, the other partner is to blame if it works with no further node either.
 *
 * A node without a partner is tested with itself.
 *
 * @throws {RetryableError} If a request fails.
 */
export async function testPodNetwork(
  context: Context,
  api: KubernetesClient,
  { node, config, peers }: ProbedNode,
  target: Omit<ProbeTarget, "servers">,
  timeoutSeconds: number,
): Promise<NetworkOutcome> {
  const kubeNodes = await listNodes(api);
  const declared = new Map([...peers, node].map((each) => [each.hostname, each]));
  const nodes = [...declared.values()].flatMap((each) => {
    const kubeNode = findNode(kubeNodes, each);
    return kubeNode ? { ...each, kubeNode } : [];
  });
  const own = nodes.find(({ hostname }) => hostname === node.hostname);
  if (!own) throw new RetryableError("it has no Node");
  const chosen = choosePartners(own, nodes);
  const partners = chosen.length > 0 ? chosen : [own];

  const includesHosts = setsMtu(config);
  const send = async (from: JoinedNode, to: JoinedNode) => {
    const ends = { client: from.kubeNode, server: to.kubeNode, includesHosts };
    const outcome = await attempt(transfer(context, api, ends, timeoutSeconds));
    return outcome instanceof RetryableError ? faultOfError(outcome) : outcome;
  };
  const outcomes = await Promise.all(partners.map((partner) => send(own, partner)));
  const [failure, faults] = [outcomes.find(isFailure), outcomes.filter(isFault)];

  const failsWithOthers = async (partner: JoinedNode) => {
    const witnesses = choosePartners(partner, nodes.toSpliced(nodes.indexOf(own), 1));
    const others = await Promise.all(witnesses.map((witness) => send(witness, partner)));
    return !others.includes("passed") && others.some(isFailure);
  };
  if (outcomes.includes("passed")) {
    const partner = failure && partners[outcomes.indexOf(failure)];
    if (partner && !(await failsWithOthers(partner))) return failure;
    // A lost request says nothing about either node, so the test has to be repeated.
    return faults.find(({ reason }) => reason === "RequestFailed") ?? "passed";
  }

  const obstacle = faults.find(({ reason }) => reason === "PullFailed" || reason === "Refused");
  if (failure || !obstacle) return failure ?? faults[0] ?? "not-applicable";
  const outcome = await testWithoutBusyBox(context, api, { own, partners }, target, timeoutSeconds);
  if (outcome === "not-applicable") return obstacle;
  const why =
    obstacle.reason === "Refused" ? "a policy refuses the full test" : "BusyBox cannot be pulled";
  const text = `tested the pod network only with small packets, because ${why}`;
  warn(context, { about: node.hostname, text });
  return outcome;
}

/**
 * Tests that an API server on another node reaches a new pod on this node. If no partner has an API
 * server, this node's own has to reach a new pod on a partner.
 */
async function testWithoutBusyBox(
  context: Context,
  api: KubernetesClient,
  { own, partners }: { readonly own: JoinedNode; readonly partners: readonly JoinedNode[] },
  target: Omit<ProbeTarget, "servers">,
  timeoutSeconds: number,
): Promise<NetworkOutcome> {
  const [partner] = partners;
  if (!partner || partner === own) return "not-applicable";
  if (!isControlPlane(own) || partners.some(isControlPlane)) {
    const servers = context.cluster.controlPlane
      .filter(({ hostname }) => hostname !== own.hostname)
      .map(({ address }) => address);
    const message = "a new pod on it cannot be reached from another node";
    return connectToTestPod(context, api, { ...target, servers }, timeoutSeconds, message);
  }
  const nodeName = partner.kubeNode.metadata.name;
  const outbound = { ...target, nodeName, servers: [own.address] };
  const message = `it cannot reach a new pod on ${nodeName}`;
  return connectToTestPod(context, api, outbound, timeoutSeconds, message);
}
