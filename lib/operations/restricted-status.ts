/**
 * The status that the Talos role `os:reader` can read. Only `os:admin` may read a machine config or
 * a file, so there is no plan, and a component's own error is not quoted: it may hold a secret.
 *
 * @see https://github.com/siderolabs/talos/blob/main/internal/app/resources/access.go
 */

import pMap from "p-map";
import { hasHalted } from "../rollout/model/baseline.ts";
import { messagesOf } from "../rollout/model/conditions.ts";
import type { ReadContext } from "../rollout/model/context.ts";
import { type Declared, isControlPlane, type NodeSpec } from "../rollout/model/declared.ts";
import { isUnverified } from "../rollout/model/node-state.ts";
import { attempt, orUnknown } from "../rollout/model/wait.ts";
import { type Membership, readMembership } from "../rollout/observe/etcd.ts";
import { reportedVersionsOf } from "../rollout/observe/kubernetes.ts";
import {
  baselineIn,
  inKubernetes,
  nodeObjectOf,
  type Observed,
  observeApi,
} from "../rollout/observe/observe.ts";
import { readNodeHealth } from "../rollout/observe/read-node.ts";
import { RetryableError } from "../util/errors.ts";
import {
  type ClusterStatus,
  checkApps,
  kubernetesStateOf,
  listFaults,
  type NodeStatus,
  readEtcdState,
  schedulableCondition,
} from "./status.ts";

/** Reads the version of Talos and the ID of the schematic that a node runs. */
export type ImageReader = (
  address: string,
) => Promise<{ talosVersion: string; schematicId?: string }>;

type CheckedNode = NodeStatus & { readonly verdict: ClusterStatus["verdict"] };

/** Reads the nodes' health and versions, and the workloads. Paused nodes do not affect the verdict. */
export async function readRestrictedStatus(
  context: ReadContext,
  declared: Declared,
  readImage: ImageReader,
): Promise<{ status: Omit<ClusterStatus, "plan">; observed: Observed }> {
  const handshakes = context.cluster.controlPlane.map(
    ({ address }) => [address, context.talos.probe(address)] as const,
  );
  const [api, membership] = await Promise.all([
    observeApi(context, new Map(handshakes), declared.nodes),
    orUnknown(readMembership(context)),
  ]);
  const observed: Observed = { nodes: new Map(), api };
  const known = { declared, observed, membership, readImage };
  const [nodes, apps] = await Promise.all([
    pMap(declared.nodes, (node) => checkNode(context, node, known), { concurrency: 8 }),
    checkApps(context, { declared, observed }),
  ]);

  const baseline = baselineIn(observed);
  const isUnfinished =
    baseline !== undefined ||
    declared.nodes.some((node) => !node.paused && isUnverified(nodeObjectOf(observed, node)));
  const verdicts = [
    ...nodes.filter((_, index) => !declared.nodes[index]?.paused).map(({ verdict }) => verdict),
    ...apps.faults.map(({ status }) => (status === "Unknown" ? "unknown" : "different")),
    api.state !== "ready" && "unknown",
    isUnfinished && "different",
  ];
  const status: Omit<ClusterStatus, "plan"> = {
    verdict:
      (["unknown", "different"] as const).find((each) => verdicts.includes(each)) ?? "as declared",
    ...(isUnfinished && { rollout: hasHalted(baseline) ? "halted" : "unfinished" }),
    diagnosis: [],
    nodes: nodes.map(({ verdict: _, ...node }) => node),
    problems: [
      ...(api.state === "ready" ? [] : [`The Kubernetes API cannot be read: ${api.reason}`]),
      ...listFaults(apps.faults),
    ],
    notes: listFaults(apps.tolerated),
    remedies: [],
  };
  return { status, observed };
}

async function checkNode(
  context: ReadContext,
  node: NodeSpec,
  known: {
    declared: Declared;
    observed: Observed;
    membership?: Membership;
    readImage: ImageReader;
  },
): Promise<CheckedNode> {
  const { declared, observed, membership, readImage } = known;
  const kubeNode = nodeObjectOf(observed, node);
  const overview = {
    hostname: node.hostname,
    kubernetes: observed.api.state === "ready" ? kubernetesStateOf(kubeNode) : "unknown",
    kubeletVersion: reportedVersionsOf(kubeNode).kubelet,
  };
  const image = await attempt(readImage(node.address));
  if (image instanceof RetryableError)
    return { ...overview, state: "unreachable", problems: [image.message], verdict: "unknown" };

  const { conditions: own } = await readNodeHealth(
    context,
    node,
    inKubernetes(context, observed, node),
  );
  const etcd = isControlPlane(node)
    ? await readEtcdState(context, node, membership, own)
    : undefined;
  const problems = messagesOf([
    ...own.filter(({ type, status }) => type === "Reachable" || status === "False"),
    ...(kubeNode ? [schedulableCondition(node, kubeNode)] : []),
    ...(etcd?.conditions ?? []),
  ]);
  const hasOtherSchematic = image.schematicId !== node.schematicId;
  const isDifferent =
    problems.length > 0 ||
    hasOtherSchematic ||
    image.talosVersion !== node.talosVersion ||
    overview.kubeletVersion !== declared.kubernetesVersion;
  const isUnknown = etcd?.state === "unknown" || own.some(({ type }) => type === "Reachable");
  return {
    ...overview,
    state: "configured",
    talosVersion: image.talosVersion,
    etcd: etcd?.state,
    problems: hasOtherSchematic
      ? [...problems, "it does not run the declared schematic"]
      : problems,
    verdict: isUnknown ? "unknown" : isDifferent ? "different" : "as declared",
  };
}
