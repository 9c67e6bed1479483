/**
 * Collects the data for `phoebe status`: the plan (what `pulumi up` would do), and additional
 * health checks.
 */

import type { KubernetesNode } from "../clients/kubernetes/types.ts";
import { changesBetween } from "../machine-config/parse.ts";
import type { ReadContext } from "../rollout/model/context.ts";
import { type Declared, isControlPlane, type NodeSpec } from "../rollout/model/declared.ts";
import { hasOurCordon } from "../rollout/model/node-state.ts";
import type { Plan } from "../rollout/model/plan.ts";
import { attempt, orUnknown } from "../rollout/model/wait.ts";
import {
  findControlPlaneProblems,
  findCrashLoops,
} from "../rollout/observe/control-plane-health.ts";
import {
  findMemberProblems,
  isMemberOf,
  type Membership,
  memberName,
  readMembership,
} from "../rollout/observe/etcd.ts";
import { findNode, readyApiServer, whyNotReady } from "../rollout/observe/kubernetes.ts";
import {
  type ConfiguredNode,
  nodeObjectOf,
  type Observed,
  type ObservedNode,
} from "../rollout/observe/observe.ts";
import type { PlannedRun } from "../rollout/plan/run.ts";
import { hideQuotedValues } from "../rollout/plan/show-changes.ts";
import { RetryableError } from "../util/errors.ts";

/** The versions and health of one node. Fields that could not be read are absent. */
export interface NodeStatus {
  readonly hostname: string;
  readonly state: ObservedNode["state"] | "installing";
  readonly talosVersion?: string;
  readonly config?: "same" | "differs";
  /** Absent for workers. */
  readonly etcd?: "healthy" | "unhealthy" | "not a member" | "unknown";
  readonly kubernetes: "Ready" | "NotReady" | "cordoned" | "not joined" | "unknown";
  readonly kubeletVersion?: string;
  readonly problems: readonly string[];
}

/** The health of a cluster and how it differs from its declaration. It holds no secrets. */
export interface ClusterStatus {
  readonly verdict: "as declared" | "different" | "unknown";
  readonly nodes: readonly NodeStatus[];
  readonly problems: readonly string[];
  readonly plan: Plan;
}

/** Adds health checks to a plan. Paused nodes do not affect the verdict. */
export async function readStatus(
  context: ReadContext,
  declared: Declared,
  { plan, observed }: PlannedRun,
): Promise<ClusterStatus> {
  const members = declared.nodes.filter(
    ({ hostname }) =>
      plan.etcdMembers.includes(hostname) && observed.nodes.get(hostname)?.state === "configured",
  );
  const [reachable] = members;
  const membership = reachable && (await orUnknown(readMembership(context, reachable)));
  const nodes = await Promise.all(
    declared.nodes.map((node) => readNodeStatus(context, node, observed, membership)),
  );
  const problems = [
    ...(await readControlPlaneProblems(context, members)),
    ...findUndeclared(declared, observed, membership),
  ];

  const unpaused = nodes.filter(
    ({ hostname }) => !plan.paused.some((paused) => paused.hostname === hostname),
  );
  const isUnknown = unpaused.some(
    ({ state, etcd, kubernetes }) =>
      state === "unreachable" || (state === "configured" && [etcd, kubernetes].includes("unknown")),
  );
  const differences = [
    plan.actions,
    // Declared changes that phoebe will not make, or not without a decision by the user.
    plan.refusals,
    plan.blocked,
    problems,
    ...unpaused.map((node) => node.problems),
  ];
  const isDifferent =
    plan.kubernetesUpgrade !== undefined || differences.some(({ length }) => length > 0);
  return {
    verdict: isUnknown ? "unknown" : isDifferent ? "different" : "as declared",
    nodes,
    problems,
    plan,
  };
}

/** The part of a node's status that is known without additional health checks. */
export type NodeOverview = Omit<NodeStatus, "config" | "etcd" | "problems">;

/** Summarizes an observed node without further requests. */
export function overviewOf(node: NodeSpec, observed: Observed): NodeOverview {
  const observedNode = observed.nodes.get(node.hostname) as ObservedNode;
  const kubeNode = nodeObjectOf(observed, node);
  return {
    hostname: node.hostname,
    state: observedNode.state,
    talosVersion: observedNode.state === "configured" ? observedNode.talosVersion : undefined,
    kubernetes: observed.api.state === "ready" ? kubernetesStateOf(kubeNode) : "unknown",
    kubeletVersion: kubeNode?.status.nodeInfo.kubeletVersion,
  };
}

async function readNodeStatus(
  context: ReadContext,
  node: NodeSpec,
  observed: Observed,
  membership: Membership | undefined,
): Promise<NodeStatus> {
  const observedNode = observed.nodes.get(node.hostname) as ObservedNode;
  const kubeNode = nodeObjectOf(observed, node);
  const overview = overviewOf(node, observed);
  if (observedNode.state !== "configured") return { ...overview, problems: [] };

  const installation = observedNode.details?.installation;
  if (installation) {
    const error = hideQuotedValues(installation.error ?? "", [observedNode.active]);
    return {
      ...overview,
      state: "installing",
      talosVersion: undefined,
      problems: error ? [`it cannot install Talos: ${error}`] : [],
    };
  }

  const etcd = isControlPlane(node) ? await readEtcdState(context, node, membership) : undefined;
  return {
    ...overview,
    config: changesBetween(observedNode.active, node.machineConfig).length > 0 ? "differs" : "same",
    etcd: etcd?.state,
    problems: [
      ...findNodeProblems(observedNode, kubeNode, overview.kubernetes),
      ...(etcd?.problems ?? []),
    ],
  };
}

function kubernetesStateOf(kubeNode: KubernetesNode | undefined): NodeStatus["kubernetes"] {
  if (!kubeNode) return "not joined";
  if (whyNotReady(kubeNode)) return "NotReady";
  return kubeNode.spec.unschedulable ? "cordoned" : "Ready";
}

function findNodeProblems(
  observedNode: ConfiguredNode,
  kubeNode: KubernetesNode | undefined,
  state: NodeStatus["kubernetes"],
): string[] {
  const problems = [...(observedNode.details?.problems ?? [])];
  if (state === "not joined") problems.push("it has no Kubernetes Node");
  if (kubeNode?.spec.unschedulable) {
    problems.push(
      hasOurCordon(kubeNode)
        ? "an unfinished run cordoned it: if that run has stopped, run pulumi up"
        : `it is cordoned: kubectl uncordon ${kubeNode.metadata.name}`,
    );
  }
  return problems;
}

async function readEtcdState(
  context: ReadContext,
  node: NodeSpec,
  membership: Membership | undefined,
): Promise<{ state: NodeStatus["etcd"]; problems: string[] }> {
  if (!membership) return { state: "unknown", problems: [] };
  const members = membership.members.filter((member) => isMemberOf(node, member));
  if (members.length === 0)
    return { state: "not a member", problems: ["it is not a member of etcd"] };

  const problems = await findMemberProblems(context, { members, talosEndpoint: node.address });
  return {
    state: problems.length > 0 ? "unhealthy" : "healthy",
    problems: problems.map((problem) => `the etcd member ${problem}`),
  };
}

/** Checks each API server, because certificates and token keys can differ between them. */
async function readControlPlaneProblems(
  context: ReadContext,
  members: readonly NodeSpec[],
): Promise<string[]> {
  const now = context.clock.now();
  const ask = async (address: string) => {
    const api = await readyApiServer(context, address);
    return [...(await findControlPlaneProblems(api, now)), ...(await findCrashLoops(api, now))];
  };
  const answers = members.map(async ({ hostname, address }) => {
    const answer = await attempt(ask(address));
    return answer instanceof RetryableError
      ? [`the API server of ${hostname} is unavailable: ${answer.message}`]
      : answer;
  });
  return [...new Set((await Promise.all(answers)).flat())];
}

function findUndeclared(
  { nodes }: Declared,
  { api }: Observed,
  membership: Membership | undefined,
): string[] {
  const members = (membership?.members ?? []).filter(
    (member) => !nodes.some((node) => isMemberOf(node, member)),
  );
  const kubeNodes =
    api.state === "ready"
      ? api.nodes.filter(
          (kubeNode) => !nodes.some((node) => findNode(api.nodes, node) === kubeNode),
        )
      : [];
  const names = new Set([
    ...members.map((member) => member.hostname || memberName(member)),
    ...kubeNodes.map(({ metadata }) => metadata.name),
  ]);
  return [...names].map(
    (name) => `${name} is in the cluster and not declared: declare it, or run phoebe remove-node`,
  );
}
