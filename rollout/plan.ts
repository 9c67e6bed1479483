/** Decides what a run does. Pure: the same declaration and observation give the same plan. */

import { bootstrapManifests } from "../config/bootstrap-manifests.ts";
import { usesKubeDocuments } from "../config/machine-config.ts";
import { docLink } from "../config/paths.ts";
import { findKubernetesUpgradeProblem, isOlder, minorOf } from "../config/versions.ts";
import { configHashesOf, hasOurCordon, isUnverified, pendingChangeOf } from "./annotations.ts";
import { type Declared, isControlPlane, type NodeRef, type NodeSpec } from "./declared.ts";
import { checkVirtualIps } from "./dependencies.ts";
import { controlPlaneVersionsIn, versionIn } from "./kubernetes-versions.ts";
import {
  type ConfiguredNode,
  mayHaveJoined,
  needsImage,
  nodeObjectOf,
  type Observed,
} from "./observe.ts";
import { type NodePlan, planNode, type Situation } from "./plan-node.ts";
import { findNewerVersions } from "./plan-node-checks.ts";
import { describePaused, findTalosSkewRefusals } from "./plan-steering.ts";
import { type Action, aboutCluster, type Finding, type Plan, reboots } from "./plan-types.ts";
import { runbook } from "./wait.ts";

/** The inputs of a plan besides the declared and the observed state. */
export interface PlanOptions {
  /** The hostnames of nodes whose protected manual changes may be overwritten. */
  readonly overwriteDrift?: readonly string[];
  /** The generations that Pulumi recorded, by hostname. */
  readonly generations?: ReadonlyMap<string, number>;
  /** Whether a snapshot or Pulumi's state shows that the cluster was once bootstrapped. */
  readonly existedBefore?: boolean;
}

interface Running {
  readonly node: NodeSpec;
  readonly found: ConfiguredNode;
}

type Planned = NodePlan & { readonly node: NodeSpec };

/** @see https://kubernetes.io/releases/version-skew-policy/#kubelet */
const maxKubeletSkew = 3;

/** Compares the declared state with the observed one. Refusals are returned, not thrown. */
export function plan(declared: Declared, observed: Observed, options: PlanOptions = {}): Plan {
  const running = runningNodes(declared, observed);
  const members = running.filter(({ node }) => isControlPlane(node));
  const outdatedKubernetes = findOutdatedKubernetes(
    declared.nodes,
    observed,
    declared.kubernetesVersion,
  );
  const { held, reasons } = findHolds(declared, running, outdatedKubernetes);

  const situation = {
    findPatch: declared.findPatch,
    observed,
    outdatedKubernetes,
    held,
    overwriteDrift: options.overwriteDrift ?? [],
  };
  const all = planEachNode(declared, situation, options);
  const active = all.filter(({ node }) => !node.paused);
  const actions = orderActions(active, observed);
  const checks = checkCluster(declared, observed, running, actions);
  if (options.existedBefore && hasLostEtcd(declared, observed)) checks.warnings.push(lostCluster);

  return {
    comparedWith: "cluster",
    isNewCluster: [...observed.nodes.values()].every(({ state }) => state === "maintenance"),
    etcdMembers: members.map(({ node }) => node.hostname),
    actions,
    kubernetesUpgrade: held.kubernetes
      ? undefined
      : planKubernetesUpgrade(declared, members, outdatedKubernetes),
    needsBootstrap:
      observed.api.state !== "ready" && members.every(({ found }) => !found.details?.joined),
    needsReadinessCheck: active.some((planned) => awaitsFirstCheck(planned, observed)),
    held,
    paused: all
      .filter(({ node }) => node.paused)
      .map((planned) => describePaused(planned, observed)),
    adopted: [],
    unmanaged: [],
    storageProblems: [],
    refusals: [...checks.refusals.map(aboutCluster), ...groupFindings(active, "refusals")],
    blocked: [...reasons, ...groupFindings(active, "blocked")],
    warnings: [...checks.warnings.map(aboutCluster), ...groupFindings(active, "warnings")],
  };
}

function planEachNode(declared: Declared, situation: Situation, options: PlanOptions): Planned[] {
  return declared.nodes.map(
    (node): Planned => ({
      node,
      ...planNode(node, {
        ...situation,
        recordedGeneration: options.generations?.get(node.hostname),
      }),
    }),
  );
}

/** A warning and not a refusal, because a snapshot can only be restored on configured nodes. */
const lostCluster =
  "this cluster existed before, and no control plane node has its data. It is not bootstrapped " +
  `again, so pulumi up will fail. See ${runbook.lostCluster}`;

function hasLostEtcd({ cluster }: Declared, { nodes }: Observed): boolean {
  return cluster.controlPlane.every(({ hostname }) => {
    const found = nodes.get(hostname);
    return found?.state === "configured" ? !mayHaveJoined(found) : found?.state === "maintenance";
  });
}

function runningNodes(declared: Declared, observed: Observed): Running[] {
  return declared.nodes.flatMap((node) => {
    const found = observed.nodes.get(node.hostname);
    return found?.state === "configured" && mayHaveJoined(found) ? [{ node, found }] : [];
  });
}

/** The Kubernetes versions of the observed control plane, oldest first. */
export function runningKubernetesVersions(nodes: readonly NodeRef[], observed: Observed): string[] {
  const configs = nodes.filter(isControlPlane).flatMap(({ hostname }) => {
    const found = observed.nodes.get(hostname);
    return found?.state === "configured" && mayHaveJoined(found) ? [found.active] : [];
  });
  return controlPlaneVersionsIn(configs);
}

/** The control plane's oldest version, unless all of it runs the declared one. */
export function findOutdatedKubernetes(
  nodes: readonly NodeRef[],
  observed: Observed,
  declared: string,
) {
  const versions = runningKubernetesVersions(nodes, observed);
  return versions.some((version) => version !== declared) ? versions[0] : undefined;
}

/**
 * Decides which upgrades are suspended by a node that is too new, or a paused control plane node.
 */
function findHolds(
  declared: Declared,
  running: readonly Running[],
  outdatedKubernetes: string | undefined,
) {
  const hasNewerNode = running.some(
    ({ node, found }) => !node.paused && findNewerVersions(node, found).length > 0,
  );
  const paused = outdatedKubernetes
    ? declared.nodes.filter((node) => node.paused && isControlPlane(node))
    : [];
  const message =
    "a paused control plane node holds the Kubernetes upgrade back. Remove paused: true";
  return {
    held: {
      talos: hasNewerNode && running.some(({ node, found }) => needsImage(node, found)),
      kubernetes: outdatedKubernetes !== undefined && (hasNewerNode || paused.length > 0),
    },
    reasons:
      paused.length > 0 ? [{ hostnames: paused.map(({ hostname }) => hostname), message }] : [],
  };
}

function planKubernetesUpgrade(
  declared: Declared,
  members: readonly Running[],
  from: string | undefined,
) {
  if (!from) return undefined;
  // The upgrade precedes the config changes, so it applies the manifests of the running configs.
  const manifests = new Set(members.flatMap(({ found }) => bootstrapManifests(found.active)));
  return { from, to: declared.kubernetesVersion, manifests: [...manifests] };
}

function orderActions(planned: readonly Planned[], observed: Observed): Action[] {
  const ranked = planned.flatMap(({ node, tasks }) =>
    tasks.map(({ operation, phase }) => {
      const action: Action = { ...operation, hostname: node.hostname, phase };
      return {
        action,
        rank: 2 * rankOf(action, node, observed) + (isControlPlane(node) ? 0 : 1),
      };
    }),
  );
  return ranked.sort((a, b) => a.rank - b.rank).map(({ action }) => action);
}

/** Ranks an action; lower runs first. Each repair precedes those that depend on its success. */
function rankOf({ phase, type }: Action, node: NodeRef, observed: Observed): number {
  if (phase !== "repair") return phase === "talos" ? 8 : 9;
  if (type === "install" || type === "finish-install") return 1;
  const { details } = observed.nodes.get(node.hostname) as ConfiguredNode;
  // Verifying a healthy node needs nothing else, and removes its cordon.
  if (type === "verify") return details?.problems.length ? 6 : -1;
  // A reinstalled node joins only a healthy etcd, and the other repairs need all of its members.
  if (details?.isEtcdDown) return 0;
  // A node that fails verification halts the others, and a cordon keeps storage degraded.
  const object = nodeObjectOf(observed, node);
  const mayFail = details?.problems.length || pendingChangeOf(object)?.effects.length;
  if (hasOurCordon(object)) return mayFail ? 2 : 4;
  if (!mayFail) return 7;
  return isUnverified(object) ? 3 : 5;
}

/** Whether a node has yet to be seen Ready, which is when it gets its first config hash. */
function awaitsFirstCheck({ node, tasks }: Planned, observed: Observed): boolean {
  if (tasks.some(({ operation }) => operation.type === "install")) return true;
  return configHashesOf(nodeObjectOf(observed, node)).length === 0;
}

function checkCluster(
  declared: Declared,
  observed: Observed,
  running: readonly Running[],
  actions: readonly Action[],
) {
  const members = running.filter(({ node }) => isControlPlane(node));
  const declaredConfigs = declared.nodes
    .filter(isControlPlane)
    .map(({ machineConfig }) => machineConfig);
  const { refusals, warnings } = checkVirtualIps(
    members.map(({ found }) => found.active),
    declaredConfigs,
  );

  refusals.push(
    ...findTalosDowngrade(running),
    ...findTalosSkewRefusals(declared.nodes, observed),
    ...findKubernetesRefusals(declared, observed),
  );
  for (const version of controlPlaneVersionsIn(declaredConfigs)) {
    if (version === declared.kubernetesVersion) continue;
    refusals.push(
      `a patch pins a control plane image to ${version}, but kubernetesVersion is ` +
        `${declared.kubernetesVersion}. Make them agree`,
    );
  }

  warnings.push(...findClusterWarnings(declared, observed, running, actions));
  return { refusals, warnings };
}

function findClusterWarnings(
  declared: Declared,
  observed: Observed,
  running: readonly Running[],
  actions: readonly Action[],
): string[] {
  const members = running.filter(({ node }) => isControlPlane(node));
  const edited = running.filter(({ node, found }) => found.active !== node.machineConfig);
  const warnings: string[] = [];

  if (
    edited.some(
      ({ node, found }) =>
        usesKubeDocuments(found.active) !== usesKubeDocuments(node.machineConfig),
    )
  ) {
    warnings.push(
      "the configs switch between legacy keys and documents. If talosContract has changed, " +
        "revert it: it names the Talos version that created the cluster",
    );
  }
  const rebootsMember = actions.some(
    (action) => reboots(action) && members.some(({ node }) => node.hostname === action.hostname),
  );
  if (
    rebootsMember &&
    declared.nodes.filter(isControlPlane).length === 2 &&
    members.length === 2 &&
    !declared.cluster.allowQuorumLoss
  ) {
    warnings.push(
      "with two etcd members, pulumi up stops before the first reboot unless " +
        "phoebe:allowQuorumLoss is true",
    );
  }
  if (members.length > 0 && observed.api.state === "unknown") {
    warnings.push(
      `the Kubernetes API is unreachable (${observed.api.reason}). No node is disrupted without it`,
    );
  }
  return warnings;
}

/**
 * Refuses a downgrade of all nodes. If only some nodes are newer, they are blocked, and the others
 * can still be repaired.
 */
function findTalosDowngrade(running: readonly Running[]): string[] {
  const [first] = running;
  if (!first || !running.every(({ node, found }) => isOlder(node.talosVersion, found.talosVersion)))
    return [];
  const version = first.found.talosVersion;
  return [
    `Talos ${first.node.talosVersion} is older than ${version}, which runs. Set ` +
      `phoebe:talosVersion to ${version}, or see ${docLink("guides/upgrade.md#downgrade-talos")}`,
  ];
}

function findKubernetesRefusals(
  { nodes, kubernetesVersion }: Declared,
  observed: Observed,
): string[] {
  const [oldest] = runningKubernetesVersions(nodes, observed);
  if (!oldest || oldest === kubernetesVersion) return [];
  const pathProblem = findKubernetesUpgradeProblem(oldest, kubernetesVersion);
  if (pathProblem) return [pathProblem];

  // Paused and unreachable nodes count, too.
  return nodes.flatMap((node) => {
    const found = observed.nodes.get(node.hostname);
    const kubelet =
      found?.state === "configured"
        ? versionIn(found.active, "kubelet")
        : nodeObjectOf(observed, node)?.status.nodeInfo.kubeletVersion;
    if (!kubelet || minorOf(kubernetesVersion) - minorOf(kubelet) <= maxKubeletSkew) return [];
    return [
      `the kubelet of ${node.hostname} runs ${kubelet}, more than ${maxKubeletSkew} minor ` +
        `versions behind ${kubernetesVersion}. Upgrade that node first`,
    ];
  });
}

/** Names each finding once, with all the nodes that it applies to. */
function groupFindings(
  planned: readonly Planned[],
  kind: "refusals" | "blocked" | "warnings",
): Finding[] {
  const findings = planned.flatMap((entry) =>
    entry[kind].map((message) => ({ message, hostname: entry.node.hostname })),
  );
  return [...Map.groupBy(findings, ({ message }) => message)].map(([message, group]) => ({
    hostnames: group.map(({ hostname }) => hostname),
    message,
  }));
}
