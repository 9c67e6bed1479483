/**
 * Takes a baseline, and compares the cluster with it. A regression is a condition that is not True,
 * and that is not in the baseline or is worse than there. An exemption is as small as its reason.
 */

import type { Baseline, KnownWorkload } from "../model/baseline.ts";
import { emptyBaseline } from "../model/baseline.ts";
import type { Condition, KnownFault } from "../model/conditions.ts";
import {
  asKnownFault,
  condition,
  conditionId,
  hostnameIn,
  isEssential,
} from "../model/conditions.ts";
import { keyOf, mayAwaitConfig, severitiesOf, withoutAllowed, worseThan } from "./faults.ts";
import type { Workload, WorkloadObjects } from "./workloads.ts";
import { digestOf, workloadsIn } from "./workloads.ts";

/** One reading of a cluster. */
export interface ClusterHealth {
  /** Seconds since the Unix epoch. */
  readonly readAt: number;
  /** The hostnames of the nodes that were read. */
  readonly joined: readonly string[];
  /** Those of them whose last change has not passed verification. */
  readonly unverified: readonly string[];
  /** The conditions of the nodes, the control plane and storage that are not True. */
  readonly faults: readonly Condition[];
  readonly workloads: WorkloadObjects;
  /** When each storage status that is still updated periodically was last refreshed. */
  readonly refreshedAt: Readonly<Record<string, string>>;
  /** The volumes and clusters whose faults may be missing from this reading. */
  readonly unknownStorage: readonly string[];
}

/** Whether a rollout has changed a node, even if it then rolled the node back. */
export const hasBegun = ({ changes, hasDisrupted }: Baseline) => hasDisrupted || changes.length > 0;

/**
 * Whether the baseline has to be taken. A baseline lasts until a run succeeds, but a run that
 * stopped before it touched any node cannot have caused anything.
 */
export function isBaselineDue(stored: Baseline | undefined, health: ClusterHealth): boolean {
  if (!stored || stored.updatedAt === emptyBaseline.updatedAt) return true;
  return !hasBegun(stored) && health.unverified.length === 0;
}

/**
 * Returns the stored baseline, or takes one from the reading if that is due. A new baseline excuses
 * no fault of an unverified node, because that node has been changed already.
 *
 * @param restarting - The services that restart by themselves. A new baseline counts them as faults.
 */
export function baselineFor(
  stored: Baseline | undefined,
  health: ClusterHealth,
  restarting: readonly Condition[] = [],
): Baseline {
  if (stored && !isBaselineDue(stored, health)) return stored;
  const faults = [...health.faults, ...restarting].filter(
    ({ subject }) => !health.unverified.includes(hostnameIn(subject) ?? ""),
  );
  const workloads = workloadsOf(health, health.joined).map((workload) => [
    idOf(workload),
    asKnownWorkload(workload),
  ]);
  return {
    ...emptyBaseline,
    updatedAt: health.readAt,
    joined: health.joined,
    faults: faults.map(asKnownFault),
    workloads: Object.fromEntries(workloads),
  };
}

/**
 * Ends the exemptions whose reason has gone: that of an essential fault that has cleared, of a
 * request that is answered again, of storage that has healed, and of a workload that has improved.
 */
export function withoutOutdatedExemptions(baseline: Baseline, health: ClusterHealth): Baseline {
  // A service that runs between two crashes has not recovered, nor has a node that does not answer.
  const current = health.faults.filter(isEssential);
  const mayRemain = ({ subject: { name, part } }: KnownFault) =>
    current.some(
      ({ subject, type }) =>
        subject.name === name && (subject.part === part || type === "Reachable"),
    );
  const present = severitiesOf(health.faults);
  const isGone = (fault: KnownFault) => !(keyOf(fault) in present);
  // Otherwise a later failure of that request would hide whatever it was to read.
  const isAnswered = (fault: KnownFault) => fault.type === "Reachable" && isGone(fault);
  const hasHealed = (fault: KnownFault) =>
    fault.subject.kind === "storage" && isGone(fault) && !mayBeHidden(fault, health);
  const improved = workloadsOf(health, comparedNodes(baseline, health))
    .filter((workload) => hasImproved(baseline.workloads[idOf(workload)], workload))
    .map((workload) => [idOf(workload), asKnownWorkload(workload)]);
  return {
    ...baseline,
    faults: baseline.faults.filter((fault) =>
      isEssential(fault) ? mayRemain(fault) : !isAnswered(fault) && !hasHealed(fault),
    ),
    workloads: { ...baseline.workloads, ...Object.fromEntries(improved) },
  };
}

/** Whether a fault of storage may remain, although this reading does not show it. */
const mayBeHidden = ({ subject: { part = "" } }: KnownFault, health: ClusterHealth) =>
  health.faults.some(({ subject, type }) => subject.kind === "storage" && type === "Reachable") ||
  health.unknownStorage.some((unknown) => `${part}/`.startsWith(`${unknown}/`));

/**
 * Whether a new or updated workload is as healthy as before, or another one has pods that it lacked
 * before.
 */
function hasImproved(before: KnownWorkload | undefined, workload: Workload): boolean {
  const now = asKnownWorkload(workload);
  if (workload.isUpdating || now.desired === 0) return false;
  if (before?.revision !== now.revision || before.desired === 0)
    return now.unavailable <= (before?.unavailable ?? 0);
  // A pod that was failing may only be between two failures, or have been replaced a moment ago.
  return (
    now.unavailable < before.unavailable &&
    now.desired >= before.desired &&
    now.failing >= before.failing &&
    !hasRegressed(before, workload)
  );
}

/** A condition that is worse than in the baseline. */
export type Regression = Condition &
  Pick<Workload, "startingSince"> & {
    /** For a workload: the nodes on which its pods are unavailable. */
    readonly hostnames?: readonly string[];
  };

/**
 * Compares a reading with the baseline.
 *
 * @param options.allow - The names that the user allows.
 * @param options.isLast - Whether the rollout ends, so that no config is still to come.
 */
export function findRegressions(
  baseline: Baseline,
  health: ClusterHealth,
  options: { readonly allow?: readonly string[]; readonly isLast?: boolean } = {},
): Regression[] {
  const joined = comparedNodes(baseline, health);
  const awaitsConfig = (hostname: string) =>
    !options.isLast &&
    baseline.changes.findLast((each) => each.hostname === hostname && each.kind !== "kubernetes")
      ?.awaitsConfig;
  const isCompared = (fault: Condition) => {
    const hostname = hostnameIn(fault.subject);
    if (hostname === undefined) return true;
    return joined.includes(hostname) && !(awaitsConfig(hostname) && mayAwaitConfig(fault));
  };
  const faults = worseThan(severitiesOf(baseline.faults), health.faults.filter(isCompared));
  const workloads = findRegressedWorkloads(baseline, health).map((each) => ({
    ...workloadCondition(each),
    startingSince: each.startingSince,
    hostnames: each.pods.flatMap((pod) => (pod.isAvailable ? [] : (pod.hostname ?? []))),
  }));
  return withoutAllowed([...faults, ...workloads], options.allow);
}

function findRegressedWorkloads(baseline: Baseline, health: ClusterHealth): Workload[] {
  const changed = baseline.changes.map(({ hostname }) => hostname);
  return workloadsOf(health, comparedNodes(baseline, health)).filter((workload) => {
    const before = baseline.workloads[idOf(workload)];
    // An update excuses no workload that had failed before it, and still fails on a changed node.
    const keepsFailing =
      keyOf(workloadCondition(workload)) in baseline.regressions && isDownOn(changed, workload);
    return hasRegressed(
      before && keepsFailing ? { ...before, revision: workload.revision } : before,
      workload,
    );
  });
}

/** A workload's regression, and the changed nodes on which its pods have failed. */
export type Damage = Condition & { readonly hostnames: readonly string[] };

/**
 * Finds the regressions that one reading can blame on the rollout: those of workloads whose pods
 * have failed on a changed node. A node that is unverified or broken has faults of its own to show.
 *
 * @param options.startSeconds - How long a pod may take to start.
 */
export function findDamage(
  baseline: Baseline,
  health: ClusterHealth,
  options: { readonly allow: readonly string[]; readonly startSeconds: number },
): Damage[] {
  const failing = health.faults.filter(isEssential).map(({ subject }) => hostnameIn(subject));
  const changed = baseline.changes
    .map(({ hostname }) => hostname)
    .filter((hostname) => ![...health.unverified, ...failing].includes(hostname));
  const damage = findRegressedWorkloads(baseline, health).map((workload) => ({
    ...workloadCondition(workload),
    hostnames: workload.pods
      .filter(({ downSince = Infinity }) => health.readAt - downSince >= options.startSeconds)
      .flatMap(({ hostname = "" }) => (changed.includes(hostname) ? hostname : [])),
  }));
  return withoutAllowed(damage, options.allow).filter(({ hostnames }) => hostnames.length > 0);
}

/** Lists all that is worse than in the baseline, including what an exemption or the user excuses. */
export function findWorsened(baseline: Baseline, health: ClusterHealth): Condition[] {
  const workloads = workloadsOf(health, comparedNodes(baseline, health)).flatMap((workload) => {
    const before = baseline.workloads[idOf(workload)];
    if (!before) return [];
    // An autoscaler does that if the change has broken what the workload needs.
    if (workload.desired === 0 && before.desired > before.unavailable)
      return workloadCondition(workload, "was scaled to zero");
    return workload.unavailable > before.unavailable ? workloadCondition(workload) : [];
  });
  const all = [...findRegressions(baseline, health, { isLast: true }), ...workloads];
  return [...new Map(all.map((fault) => [conditionId(fault), fault])).values()];
}

/** The workloads that lack replicas, whether or not they did before. */
export const findWorkloadFaults = (health: ClusterHealth) =>
  workloadsOf(health, health.joined)
    .filter(({ unavailable }) => unavailable > 0)
    .map((workload) => workloadCondition(workload));

/** A node that has joined since is not expected to be healthy before the `ready` step. */
const comparedNodes = (baseline: Baseline, { joined }: ClusterHealth) =>
  joined.filter((hostname) => baseline.joined.includes(hostname));

const workloadsOf = ({ workloads, readAt }: ClusterHealth, joined: readonly string[]) =>
  workloadsIn(workloads, new Set(joined), readAt);

const isDownOn = (hostnames: readonly string[], { pods }: Workload) =>
  pods.some(({ isAvailable, hostname = "" }) => !isAvailable && hostnames.includes(hostname));

const idOf = ({ kind, name }: Workload) => digestOf([kind, name]);

function asKnownWorkload(workload: Workload): KnownWorkload {
  const { revision, desired, unavailable, pods, isUpdating } = workload;
  // A pod without a node may take the place of an evicted one, so its excuse is not tied to its name.
  const placed = pods.filter(({ hostname }) => hostname !== undefined);
  // A surplus pod, such as that of a stuck update, costs no replica, and so excuses the loss of none.
  const down = placed.filter((pod) => !pod.isAvailable).slice(0, unavailable);
  const unsound = [...down, ...placed.filter((pod) => pod.isAvailable && pod.hasCrashedRecently)];
  const missing = unavailable - down.length;
  return {
    revision: isUpdating ? "" : revision,
    desired,
    unavailable,
    excused: [...unsound.map(({ id }) => id), ...Array<string>(missing).fill("")],
    failing: placed.filter((pod) => pod.hasCrashedRecently || pod.hasStalled).length,
  };
}

/** Whether a workload lacks a pod that nothing excuses. */
function hasRegressed(before: KnownWorkload | undefined, workload: Workload): boolean {
  const { kind, revision, desired, unavailable, pods } = workload;
  // It was created or updated since and has not been healthy yet, or it had no pod to lose.
  if (before?.revision !== revision || before.unavailable >= before.desired) return false;

  const down = pods.filter((pod) => !pod.isAvailable);
  const stillExcused = down.filter(({ id }) => before.excused.includes(id)).length;
  // The replacement of an excused pod inherits its excuse. One that was scaled away has none.
  const gone = before.excused.filter((id) => !pods.some((pod) => pod.id === id)).length;
  const replaced = Math.max(0, gone - Math.max(0, before.desired - desired));
  // An autoscaler's new replicas may fit on no node. A DaemonSet's are on new nodes, which are not
  // compared.
  const added = kind === "DaemonSet" ? 0 : Math.max(0, desired - before.desired);
  const placed = down.filter(({ hostname }) => hostname !== undefined).length;
  const notFitting = Math.min(added, Math.max(0, unavailable - placed));
  return unavailable > stillExcused + replaced + notFitting;
}

/** `ReplicasAvailable`, which is False. */
function workloadCondition(workload: Workload, problem?: string): Condition {
  const { kind, name, desired, unavailable, cause } = workload;
  const lack = kind === "APIService" ? "is unavailable" : `lacks ${unavailable} of ${desired} pods`;
  return condition({ kind: "workload", name: kind, part: name }, "ReplicasAvailable", {
    reason: "Unavailable",
    message: `${kind} ${name} ${problem ?? `${lack}${cause && ` (${cause})`}`}`,
    count: unavailable,
  });
}
