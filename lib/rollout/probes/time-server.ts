/** The probe of the time server. At boot, Talos starts neither etcd nor the kubelet without it. */

import { RetryableError } from "../../util/errors.ts";
import type { Context } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { mayProbe } from "../model/probe-subnet.ts";
import { attempt, orUnknown } from "../model/wait.ts";
import { anyApiServer, getNode, isNodeReady } from "../observe/kubernetes.ts";
import { noTimeServer } from "../observe/time.ts";
import { ntsCheck, runChecks } from "./checks.ts";
import { failed, type Outcome, passed } from "./result.ts";

/** A worker can report any number of servers. */
const maxServers = 8;

/** Makes a node query its time servers. Talos's API does that by plain NTP, even if it uses NTS. */
export async function probeTimeServer(
  context: Context,
  node: NodeRef,
  timeoutSeconds: number,
): Promise<Outcome> {
  const [error, ntsFailure] = await Promise.all([
    attempt(context.talos.timeServerError(node.address)),
    // A test pod that cannot run is a matter for the probe of pod starts.
    orUnknown(findBlockedNts(context, node, timeoutSeconds)),
  ]);
  if (error instanceof RetryableError)
    return { kind: "unanswered", message: `its time server could not be tested: ${error.message}` };
  const message = `${noTimeServer}, which it would wait for at its next boot`;
  return error === undefined ? (ntsFailure ?? passed) : failed("NoTime", message, error);
}

/**
 * Returns a failure if a node uses NTS, and reaches the key exchange of none of its servers. A pod
 * on the node's own network makes the connections.
 *
 * @throws {ClientError} If a request fails.
 */
async function findBlockedNts(
  context: Context,
  node: NodeRef,
  timeoutSeconds: number,
): Promise<Outcome | undefined> {
  const servers = await context.talos.ntsServers(node.address);
  // A server with its own port, and a PTP device, are not tested.
  const isTestable = (server: string) => /^\w[\w.-]*$/.test(server) && mayProbe(context, server);
  if (servers.length === 0 || servers.length > maxServers || !servers.every(isTestable))
    return undefined;
  const api = await anyApiServer(context);
  const kubeNode = await getNode(api, node);
  if (!kubeNode || !isNodeReady(kubeNode)) return undefined;

  const tester = { context, api, timeoutSeconds };
  const checks = servers.map(ntsCheck);
  const outcomes = [
    ...(await runChecks(tester, kubeNode.metadata.name, checks, "host network")).values(),
  ];
  const isBlocked = outcomes.every((each) => each.kind === "failed" && each.reason === "NoNts");
  return isBlocked ? outcomes[0] : undefined;
}
