/**
 * Takes a baseline, and compares the cluster with it. A regression is a condition that is not True,
 * and that is not in the baseline or is worse than there. These decisions are pure.
 * gates/baseline.ts carries them out.
 */

import type { NodeSpec } from "../model/declared.ts";
import {
  type Baseline,
  emptyBaseline,
  type KnownFault,
  type Severities,
} from "../observe/baseline.ts";
import type { ClusterHealth } from "../observe/cluster-health.ts";
import {
  type Condition,
  condition,
  conditionId,
  type Subject,
  type Tolerance,
} from "../model/conditions.ts";
import { isAboutExtension } from "../observe/read-node.ts";
import { digestOf, type Workload, workloadsIn } from "../observe/workloads.ts";

/** After this time without a change, whatever else has broken is no longer blamed on a rollout. */
const maxIdleSeconds = 3600;

/**
 * Returns the baseline that applies to a reading: the stored one, or else one that is taken from
 * the reading. No baseline ever excuses a regression that was recorded, or a new fault of a node
 * that is changed or unverified.
 */
export function baselineFor(stored: Baseline | undefined, health: ClusterHealth): Baseline {
  // A run that stopped before it touched any node cannot have caused anything.
  const old = stored && (hasBegun(stored) || health.unverified.length > 0) ? stored : emptyBaseline;
  if (health.readAt - old.updatedAt < maxIdleSeconds) return old;

  const suspects = [...Object.keys(old.changed), ...health.unverified];
  const staysAsItWas = (fault: KnownFault) =>
    suspects.includes(hostnameIn(fault.subject) ?? "") || keyOf(fault) in old.regressions;

  const workloads = workloadsIn(health.workloads, new Set(health.members), health.readAt);
  const expectations = workloads.flatMap((workload): [string, Baseline["workloads"][string]][] => {
    const { revision, desired, unavailable, isUnstable } = workload;
    const before = old.workloads[revision];
    const failsOnSuspect = workload.failsOn.some((hostname) => suspects.includes(hostname));
    if (before && (failsOnSuspect || staysAsItWas(workloadCondition(workload))))
      return [[revision, before]];
    return isUnstable || unavailable >= desired ? [] : [[revision, [desired, unavailable]]];
  });
  return {
    ...old,
    updatedAt: health.readAt,
    members: health.members,
    faults: [
      ...old.faults.filter(staysAsItWas),
      ...health.faults.filter((fault) => !staysAsItWas(fault)).map(asKnownFault),
    ],
    workloads: Object.fromEntries(expectations),
  };
}

/** Whether a rollout has changed a node, even if it then rolled the node back. */
export const hasBegun = ({ changed, hasDisrupted }: Baseline) =>
  hasDisrupted || Object.keys(changed).length > 0;

const asKnownFault = ({ subject, type, status, count }: Condition): KnownFault => ({
  subject,
  type,
  status,
  count,
});

/** The node that a condition is about, if it is about one. */
export function hostnameIn({ kind, name, part }: Subject): string | undefined {
  if (kind === "node" || kind === "etcd member") return name;
  return kind === "control plane" ? part : undefined;
}

/**
 * Compares a reading with the baseline.
 *
 * @param accepted - The names of the regressions that the user accepts. See `regressionName`.
 */
export function findRegressions(
  baseline: Baseline,
  health: ClusterHealth,
  accepted: readonly string[] = [],
): ClusterHealth["faults"] {
  // A node that has joined since is not expected to be healthy before the `ready` step.
  const members = new Set(health.members.filter((name) => baseline.members.includes(name)));
  const isCompared = (fault: Condition) => {
    const hostname = hostnameIn(fault.subject);
    if (hostname === undefined) return true;
    return (
      members.has(hostname) &&
      !(baseline.awaitingConfig.includes(hostname) && mayAwaitConfig(fault))
    );
  };
  const workloads = workloadsIn(health.workloads, members, health.readAt)
    .filter((workload) => workload.unavailable > allowedUnavailable(baseline, workload))
    .map(workloadCondition);
  const faults = worseThan(severitiesOf(baseline.faults), health.faults.filter(isCompared));
  return withoutAccepted([...faults, ...workloads], accepted);
}

/** The workloads that lack replicas, whether or not they did before. */
export const findWorkloadFaults = ({ workloads, members, readAt }: ClusterHealth) =>
  workloadsIn(workloads, new Set(members), readAt)
    .filter(({ unavailable }) => unavailable > 0)
    .map(workloadCondition);

function allowedUnavailable(
  { workloads }: Baseline,
  { kind, revision, desired }: Workload,
): number {
  const before = workloads[revision];
  // It was created or updated since, or it was unstable already.
  if (!before) return Infinity;
  const [desiredBefore, unavailableBefore] = before;
  // An autoscaler's new replicas may not fit. A DaemonSet's are on new nodes, and are not counted.
  return unavailableBefore + (kind === "DaemonSet" ? 0 : Math.max(0, desired - desiredBefore));
}

/** `ReplicasAvailable`, which is False. */
function workloadCondition({ kind, name, desired, unavailable, cause }: Workload): Condition {
  const state =
    kind === "APIService" ? "is unavailable" : `lacks ${unavailable} of ${desired} pods`;
  return condition({ kind: "workload", name: kind, part: name }, "ReplicasAvailable", {
    reason: "Unavailable",
    message: `${kind} ${name} ${state}${cause && ` (${cause})`}`,
    count: unavailable,
  });
}

/**
 * Whether a condition may fail between a node's upgrade and its config change. A new extension's
 * service waits for its config, which keeps Talos in the stage `booting`, and a controller may fail
 * at a kernel module that the new config no longer loads.
 */
function mayAwaitConfig(fault: Condition): boolean {
  const { type, reason } = fault;
  if (type === "MachineRunning") return reason === "booting";
  return type === "ControllerHealthy" || isAboutExtension(fault);
}

/**
 * Whether a node cannot do its job without this condition. Such a fault makes a change to the node
 * a repair, and would hide whatever that change breaks.
 */
export function isEssential({ subject, type }: KnownFault): boolean {
  if (subject.kind !== "node") return false;
  // Talos stays in the stage `booting` for as long as any extension waits for its config.
  if (subject.part === undefined) return type !== "MachineRunning";
  return ["cri", "kubelet", "etcd", "kube-apiserver"].includes(subject.part);
}

/**
 * Which faults do not count against a node: those that the user accepts, and the inessential ones
 * that this rollout has not caused.
 *
 * @param options.awaitsConfig - Whether the node is between its upgrade and its config change.
 */
export function toleranceOf(
  earlier: readonly KnownFault[],
  options: { readonly acceptRegressions?: readonly string[]; readonly awaitsConfig?: boolean },
): Tolerance {
  const known = severitiesOf(earlier.filter((fault) => !isEssential(fault)));
  return (fault) =>
    (options.awaitsConfig && mayAwaitConfig(fault)) ||
    withoutAccepted(worseThan(known, [fault]), options.acceptRegressions).length === 0;
}

/**
 * Removes the essential faults that have cleared, so that their return is a regression. A service
 * that runs between two crashes has not recovered, and neither has a node that does not answer.
 */
export function forgetRepaired(baseline: Baseline, health: ClusterHealth): Baseline {
  const current = health.faults.filter(isEssential);
  const mayRemain = ({ subject: { name, part } }: KnownFault) =>
    current.some(
      ({ subject, type }) =>
        subject.name === name && (subject.part === part || type === "Reachable"),
    );
  const faults = baseline.faults.filter((fault) => !isEssential(fault) || mayRemain(fault));
  return { ...baseline, faults };
}

const keyOf = (fault: KnownFault) => digestOf(conditionId(fault));

const severityOf = ({ status, count = 1 }: KnownFault) =>
  ({ True: 0, Unknown: 0.5, False: count })[status];

/** Reduces conditions to what `worseThan` needs. */
export const severitiesOf = (faults: readonly KnownFault[]): Severities =>
  Object.fromEntries(faults.map((fault) => [keyOf(fault), severityOf(fault)]));

/** The conditions that are not True, and are not among the known ones or are worse than there. */
export const worseThan = <T extends Condition>(known: Severities, conditions: readonly T[]) =>
  conditions.filter((current) => severityOf(current) > (known[keyOf(current)] ?? 0));

/**
 * The name by which `PHOEBE_ACCEPT_REGRESSIONS` accepts a condition, such as `node/w1/kubelet`,
 * `deployment/media/plex` or `ceph/rook-ceph/rook-ceph/PG_DEGRADED`.
 */
function regressionName({ subject: { kind, name, part } }: KnownFault): string {
  const prefix = kind === "node" ? "node" : kind === "etcd member" && "etcd";
  return [prefix, name.toLowerCase(), part]
    .filter(Boolean)
    .join("/")
    .replace(/[^\w./-]+/g, "-");
}

/** Leaves out the conditions that the user accepts. */
export const withoutAccepted = <T extends Condition>(
  conditions: readonly T[],
  accepted: readonly string[] = [],
) => conditions.filter((fault) => !accepted.includes(regressionName(fault)));

/** How many conditions a message lists. */
export const maxListed = 20;

/** A sentence with the setting that accepts these conditions, and those that are accepted now. */
export function acceptAdvice(regressions: readonly Condition[], accepted: readonly string[] = []) {
  const names = new Set([...accepted, ...regressions.slice(0, maxListed).map(regressionName)]);
  return `To go on because this is intended or unrelated, set PHOEBE_ACCEPT_REGRESSIONS=${[...names].join()}`;
}

/** Describes a condition outside the context of its node. */
export const describeFault = ({ subject, message }: Condition) =>
  subject.kind === "node" ? `${subject.name}: ${message}` : message;

/** A digest of what a node should run. Its config's keys keep it from revealing a weak secret. */
export const revisionOf = ({ talosVersion, schematicId, machineConfig }: NodeSpec) =>
  digestOf([talosVersion, schematicId, machineConfig]);

/** The revisions of several nodes, by hostname. */
export const revisionsOf = (nodes: readonly NodeSpec[]) =>
  Object.fromEntries(nodes.map((node) => [node.hostname, revisionOf(node)]));

/**
 * Whether the rollout has changed a node, and the user has edited its declaration since. Its next
 * change is then a revert or a fix, whereas a plain rerun would carry the regression further.
 */
export const isAmended = (baseline: Baseline, hostname: string, revision: string | undefined) =>
  revision !== undefined &&
  hostname in baseline.changed &&
  revision !== baseline.revisions[hostname];

const changeNames = {
  talos: "Talos",
  kubernetes: "Kubernetes",
  config: "the config",
  reboot: "a reboot",
} as const;

/** Says which nodes already have the rollout's changes. Empty if none has. */
export function describeChanged({ changed }: Pick<Baseline, "changed">): string {
  const parts = Object.entries(changeNames).flatMap(([kind, name]) => {
    const hostnames = Object.keys(changed).filter((key) =>
      changed[key]?.some((each) => each === kind),
    );
    return hostnames.length > 0 ? `${name} on ${hostnames.join(", ")}` : [];
  });
  return parts.length > 0 ? `Changed so far: ${parts.join("; ")}.` : "";
}
