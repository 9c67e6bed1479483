/**
 * Starts etcd, once in a cluster's life. Talos only looks at one node's data, and would start a
 * second cluster on a node that lost its disk, so every control plane node is checked first.
 */

import pMap from "p-map";
import type { SnapshotFile } from "../../clients/talos/api.ts";
import { failedAs, RetryableError } from "../../util/errors.ts";
import { assertMembersDeclared } from "../gates/etcd.ts";
import { type Condition, retryUnlessMet } from "../model/conditions.ts";
import { type Context, rememberDisruption } from "../model/context.ts";
import {
  hostnamesOf,
  isControlPlane,
  type NodeRef,
  nameOf,
  sortByHostname,
} from "../model/declared.ts";
import type { Approval, NodeEntry } from "../model/step.ts";
import { attempt, waitFor } from "../model/wait.ts";
import { explainNode, explainNodes } from "../observe/causes.ts";
import { findMembersAwaitingTime, holdsEtcdData, readMembership } from "../observe/etcd.ts";
import { readyApiServer } from "../observe/kubernetes.ts";
import { describeJoinedWorkers } from "../plan/bootstrap.ts";
import { StopError, TimeoutError } from "../stop/error.ts";
import { askForEtcdData } from "./install.ts";

/**
 * Starts etcd unless a node already has its data, then waits for an API server.
 *
 * @param existedBefore - Whether Pulumi's state records an earlier bootstrap. The nodes cannot show
 *   this, because a wiped cluster looks like a new one.
 * @throws {StopError} If there is evidence of an earlier cluster, or a wait times out.
 */
export async function bootstrapCluster(
  context: Context,
  controlPlane: readonly NodeEntry[],
  approval: Approval<"bootstrap"> | undefined,
  existedBefore: boolean,
): Promise<void> {
  const member = await findNodeWithEtcdData(context, controlPlane);
  if (member && !existedBefore) {
    // etcd has data that Pulumi has no record of. The stack may be using another cluster's secrets,
    // in which case its nodes have joined that cluster.
    const membership = await waitFor(
      context,
      "etcd's members",
      () => readMembership(context, member),
      { code: "etcd-unavailable", explain: () => explainNode(context, member) },
    );
    assertMembersDeclared(context, membership);
  }

  // Every run picks the same node. An etcd that an interrupted run has started may have no data
  // yet, so picking another node could start a second cluster.
  const first = sortByHostname(controlPlane)[0] as NodeEntry;
  if (!member) {
    const facts = ["the cluster is bootstrapped on it"];
    if (first.paused) throw new StopError({ code: "paused", nodes: [first], facts });
    await assertNeverExisted(context, approval?.peers ?? [], existedBefore);
    if (!approval?.mayBootstrap) throw new StopError({ code: "bootstrap-not-planned" });
    await startEtcd(context, first);
  }

  const node = member ?? first;
  const check = () => readyApiServer(context, node.address);
  await waitFor(context, `the API server of ${nameOf(node)}`, check, {
    code: "etcd-unavailable",
    explain: () => explainNode(context, node),
  });
  context.log("the API server is ready");
}

/** Returns a node that has etcd data. Undefined only if every node confirms that it has none. */
function findNodeWithEtcdData(
  context: Context,
  controlPlane: readonly NodeEntry[],
): Promise<NodeRef | undefined> {
  const unpausedFirst = controlPlane.toSorted((a, b) => Number(a.paused) - Number(b.paused));
  const check = async () => {
    const { member, unanswered } = await askForEtcdData(context, unpausedFirst);
    if (!member) retryUnlessMet(unanswered);
    return member;
  };
  return waitFor(context, "every control plane node to answer", check, {
    code: "etcd-data-unknown",
    explain: () => explainNodes(context, controlPlane),
    remedies: (unmet) => (unmet.some(mayNeedOtherConfig) ? [{ action: "fix" }] : []),
  }).catch(async (error) => {
    throw error instanceof TimeoutError ? await explainWaitForTime(context, error) : error;
  });
}

/** Corrects the error of that wait if its nodes do answer, and their etcd only waits for the time. */
async function explainWaitForTime(context: Context, error: TimeoutError): Promise<TimeoutError> {
  const { nodes = [], waited } = error.stop;
  const waiting = hostnamesOf(await findMembersAwaitingTime(context));
  if (nodes.length === 0 || nodes.some(({ hostname }) => !waiting.includes(hostname))) return error;
  const forEtcd = waited && { ...waited, what: "etcd to start" };
  return new TimeoutError({ ...error.stop, code: "etcd-not-starting", waited: forEtcd });
}

/**
 * Whether a corrected config could help a node that `askForEtcdData` lists: its installation fails,
 * or a request to it has failed, such as that for etcd's data (`Reachable`). A node that is silent,
 * and so cannot be sent a config, is listed as not `Installed`, with another reason than `Failing`.
 */
const mayNeedOtherConfig = ({ type, reason }: Condition) =>
  reason === "Failing" || type === "Reachable";

/**
 * Lists the hostnames of the workers that have joined a cluster. A worker that does not answer is
 * left out: it may be installing Talos, and a new cluster does not wait for its workers.
 */
async function findJoinedWorkers(context: Context, peers: readonly NodeRef[]): Promise<string[]> {
  const { talos } = context;
  const hasJoined = async ({ address }: NodeRef) =>
    (await talos.probe(address)) === "trusted" && talos.hasKubeletCertificate(address);
  const ask = (node: NodeRef) => waitFor(context, nameOf(node), () => hasJoined(node));
  const workers = peers.filter((node) => !isControlPlane(node));
  const answers = await pMap(workers, ask, { concurrency: 8 });
  return workers.filter((_, index) => answers[index]).map(({ hostname }) => hostname);
}

/** Refuses the bootstrap if anything shows that the cluster has existed. Quotes the first sign. */
async function assertNeverExisted(
  context: Context,
  peers: readonly NodeRef[],
  existedBefore: boolean,
): Promise<void> {
  const joined = await findJoinedWorkers(context, peers);
  const undeclared = await waitFor(context, "cluster discovery", () =>
    findUndeclaredControlPlane(context, context.cluster.controlPlane),
  );
  const snapshot = context.snapshots.newest()?.path;
  const evidence = [
    undeclared.length > 0 &&
      `it may still run on nodes that are not declared: ${undeclared.join(", ")}`,
    existedBefore && "it existed before, and no declared control plane node has its data",
    snapshot && "there is a snapshot of it",
    joined.length > 0 && describeJoinedWorkers(joined),
  ].find(Boolean);
  if (!evidence) return;

  throw new StopError({
    code: "cluster-existed",
    about: context.cluster.name,
    facts: [evidence],
    remedies: [{ action: "restore", snapshot }],
  });
}

/** Names the undeclared control plane nodes that cluster discovery on these nodes lists. */
export async function findUndeclaredControlPlane(
  { talos, cluster }: Context,
  nodes: readonly NodeRef[],
): Promise<string[]> {
  const discovered = await Promise.all(
    nodes.map(({ address }) => talos.discoveredControlPlane(address)),
  );
  const isDeclared = (peer: { hostname: string; addresses: readonly string[] }) =>
    cluster.controlPlane.some(
      ({ hostname, address }) =>
        hostname === peer.hostname.toLowerCase() || peer.addresses.includes(address),
    );
  const undeclared = discovered.flat().filter((peer) => !isDeclared(peer));
  // Show all addresses, because any one of them may be the virtual IP, which the user must not
  // declare as the node's address.
  const names = undeclared.map(
    ({ hostname, addresses }) => `${hostname} (${addresses.join(", ")})`,
  );
  return [...new Set(names)];
}

/**
 * Bootstraps etcd on a node, optionally from a snapshot, and waits until it has data. The caller
 * must have established that no node has etcd data.
 */
export async function startEtcd(
  context: Context,
  node: NodeRef,
  snapshot?: SnapshotFile,
): Promise<void> {
  rememberDisruption(context);
  context.report({ type: "phase", phase: snapshot ? "restoring" : "bootstrapping" });
  context.log(`starting etcd on ${nameOf(node)}${snapshot ? ` from ${snapshot.path}` : ""}`);
  const explain = () => explainNode(context, node);
  // Retry only if Talos rejected the request: a second bootstrap stops an etcd that is starting.
  const send = async () => {
    const error = await attempt(context.talos.bootstrap(node.address, snapshot));
    if (failedAs(error, "rejected")) throw error;
    if (error) context.log(`the bootstrap was not acknowledged: ${error.message}`);
  };
  await waitFor(context, `${nameOf(node)} to accept the bootstrap`, send, { explain });

  const check = async () => {
    if (!(await holdsEtcdData(context, node))) throw new RetryableError("it has no data yet");
  };
  await waitFor(context, `etcd on ${nameOf(node)}`, check, { code: "etcd-not-starting", explain });
}
