/** Reads the health of a whole cluster, for the comparison with the baseline. See health.ts. */

import pMap from "p-map";
import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { RetryableError } from "../../util/errors.ts";
import type { ReadContext } from "../model/context.ts";
import { isControlPlane, type NodeRef } from "../model/declared.ts";
import { isUnverified } from "../model/node-state.ts";
import { attempt } from "../model/wait.ts";
import { hasCni } from "./cni.ts";
import { checkControlPlane } from "./control-plane.ts";
import { checkMembers, isMemberOf, readMembership } from "./etcd.ts";
import {
  type Condition,
  condition,
  conditionId,
  requestFailed,
  type Subject,
  unmet,
} from "../model/conditions.ts";
import { findNode, hasRegistered, isNodeReady, listNodes, readyApiServer } from "./kubernetes.ts";
import { readNodeConditions } from "./read-node.ts";
import { readStorage, type StorageCondition } from "./storage/checks.ts";
import { listWorkloads, type WorkloadObjects } from "./workloads.ts";

/** One reading of a cluster. */
export interface ClusterHealth {
  /** Seconds since the Unix epoch. */
  readonly readAt: number;
  /** The hostnames of the nodes that were read. */
  readonly members: readonly string[];
  /** Those of them whose last change has not passed verification. */
  readonly unverified: readonly string[];
  /** The conditions of the nodes, the control plane and storage that are not True. */
  readonly faults: readonly (Condition | StorageCondition)[];
  readonly workloads: WorkloadObjects;
  /** When each storage status that is still updated periodically was last refreshed. */
  readonly refreshedAt: Readonly<Record<string, string>>;
}

/**
 * Reads those of the nodes that have joined, the control plane, storage and the workloads. The
 * number of requests to Kubernetes does not depend on the number of workers or workloads.
 *
 * @param nodes - The declared nodes that are not paused.
 * @throws {ClientError} If the Nodes or the workloads cannot be listed. Any other failed request
 *   becomes a condition that is Unknown.
 */
export async function readClusterHealth(
  context: ReadContext,
  api: KubernetesClient,
  nodes: readonly NodeRef[],
): Promise<ClusterHealth> {
  const kubeNodes = await listNodes(api);
  const members = nodes.filter((node) => hasRegistered(findNode(kubeNodes, node)));
  const controlPlane = members.filter(isControlPlane);

  const readNode = (node: NodeRef) => readNodeConditions(context, node, findNode(kubeNodes, node));
  const [workloads, storage, canBeReady, ...conditions] = await Promise.all([
    listWorkloads(api),
    attempt(readStorage(context, api)),
    canNodesBeReady(api, kubeNodes),
    pMap(members, readNode, { concurrency: 4 }).then((byNode) => byNode.flat()),
    orUnreachable({ kind: "control plane", name: "etcd" }, checkEtcd(context, controlPlane)),
    ...controlPlane.map((node) =>
      orUnreachable(
        { kind: "control plane", name: "kube-apiserver", part: node.hostname },
        checkApiServer(context, node),
      ),
    ),
  ]);
  const report =
    storage instanceof RetryableError
      ? {
          conditions: [unreachable({ kind: "storage", name: "storage" }, storage)],
          refreshedAt: {},
        }
      : storage;

  // A volume that becomes faulted is a regression, although no reboot waits for one that already is.
  const ofStorage = report.conditions.filter(
    (each) =>
      each.type === "VolumesAvailable" || !("waitPolicy" in each) || each.waitPolicy !== "no-wait",
  );
  const faults = unmet([...conditions.flat(), ...ofStorage]).filter(
    ({ type }) => canBeReady || type !== "NodeReady",
  );
  const isOutdated = (name: string) =>
    report.conditions.some(
      ({ type, subject }) => type === "StatusCurrent" && subject.part === name,
    );
  const hostnamesOf = (some: readonly NodeRef[]) => some.map(({ hostname }) => hostname);
  return {
    readAt: context.clock.now(),
    members: hostnamesOf(members),
    unverified: hostnamesOf(members.filter((node) => isUnverified(findNode(kubeNodes, node)))),
    // Every API server reports the same leaders.
    faults: [...new Map(faults.map((fault) => [conditionId(fault), fault])).values()],
    workloads,
    refreshedAt: Object.fromEntries(
      Object.entries(report.refreshedAt).filter(([name]) => !isOutdated(name)),
    ),
  };
}

/** Whether a Node that is NotReady has a fault. Without a CNI, none can be Ready. */
export const canNodesBeReady = async (api: KubernetesClient, nodes: readonly KubernetesNode[]) =>
  nodes.some(isNodeReady) || hasCni(api);

async function checkEtcd(context: ReadContext, controlPlane: readonly NodeRef[]) {
  const { members, talosEndpoint } = await readMembership(context, controlPlane[0]);
  const declared = members.filter((member) =>
    controlPlane.some((node) => isMemberOf(node, member)),
  );
  return checkMembers(context, { members: declared, talosEndpoint });
}

async function checkApiServer(context: ReadContext, node: NodeRef) {
  return checkControlPlane(await readyApiServer(context, node.address), node, context.clock.now());
}

const unreachable = (subject: Subject, { message }: Error) =>
  condition(subject, "Reachable", requestFailed(`${subject.name}: ${message}`));

async function orUnreachable(subject: Subject, request: Promise<Condition[]>) {
  const conditions = await attempt(request);
  return conditions instanceof RetryableError ? [unreachable(subject, conditions)] : conditions;
}
