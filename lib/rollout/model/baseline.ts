/**
 * The baseline: what was already unhealthy when a rollout began, and what the rollout has done
 * since. It is a ConfigMap (observe/baseline.ts), so that it outlasts the run, and every operator
 * sees it. health/regressions.ts compares the cluster with it, and gates/baseline.ts writes it.
 *
 *   absent --- a run is about to change its first node ---> present
 *   present --- the last comparison passes, or a restore ---> absent
 */

import { areStrings, isKnownFault, type KnownFault } from "./conditions.ts";

/** The record of one rollout, which may take several runs. */
export interface Baseline {
  /** The hostnames of the nodes that are compared: those that had joined, or were changed. */
  readonly joined: readonly string[];
  readonly faults: readonly KnownFault[];
  /** By a digest of the workload's kind and name. */
  readonly workloads: Readonly<Record<string, KnownWorkload>>;

  /** When it was taken, or a node was last changed, in seconds since the Unix epoch. */
  readonly updatedAt: number;
  /** What the rollout has done so far, oldest first. */
  readonly changes: readonly RecordedChange[];
  /** Whether any change rebooted a node or restarted a service, even if it was rolled back. */
  readonly hasDisrupted: boolean;

  /** The ID of the last batch before which the comparison found nothing. */
  readonly passedBatch?: string;
  /** The regressions of the last comparison. */
  readonly regressions: Severities;
  /** The regressions of a run's first comparison, for the last two runs, which may take turns. */
  readonly atRunStart?: readonly { readonly runId: string; readonly regressions: Severities }[];
}

/** How bad each of a set of faults is, by a digest of what identifies it. */
export type Severities = Readonly<Record<string, number>>;

/** What a workload was like before the rollout, or when its entry was last refreshed. */
export interface KnownWorkload {
  readonly revision: string;
  /** The hostname of each pod that worked. */
  readonly working: readonly string[];
  /** How many other pods it wanted. */
  readonly lacking: number;
  /** The IDs of those that were failing, and not just starting. Empty for a pod without a node. */
  readonly failing: readonly string[];
}

/** What a rollout can do to a node. */
const changeKinds = ["talos", "kubernetes", "config", "reboot"] as const;

/** One thing that a rollout has done to a node. */
export interface RecordedChange {
  readonly hostname: string;
  readonly kind: (typeof changeKinds)[number];
  /** The ID of the process that made it. */
  readonly operatorId: string;
  /** The image, the Kubernetes versions, or the digests of the settings' values that it replaced. */
  readonly replaced: readonly string[];
  /** What it set instead, in the same form. */
  readonly set: readonly string[];
  /** Whether it is an upgrade that a config change follows. */
  readonly awaitsConfig?: boolean;
}

/** A baseline that excuses nothing, and is due to be taken again. */
export const emptyBaseline: Baseline = {
  joined: [],
  faults: [],
  workloads: {},
  updatedAt: 0,
  changes: [],
  hasDisrupted: false,
  regressions: {},
};

/**
 * Parses a stored baseline. One that is malformed counts as empty: whoever damaged it could have
 * deleted it as well.
 */
export function parseBaseline(text: string | undefined): Baseline {
  try {
    const baseline = JSON.parse(text ?? "");
    return isWellFormed(baseline) ? baseline : emptyBaseline;
  } catch {
    return emptyBaseline;
  }
}

/** It may throw a `TypeError` instead of returning false. */
function isWellFormed(baseline: Baseline): boolean {
  const { joined, faults, workloads, updatedAt, changes, regressions } = baseline;
  const { passedBatch = "", atRunStart = [] } = baseline;
  const areNumbers = (list: readonly unknown[]) => list.every(Number.isFinite);
  return (
    areStrings(joined) &&
    areStrings([passedBatch, ...atRunStart.map(({ runId }) => runId)]) &&
    areNumbers([
      updatedAt,
      ...[regressions, ...atRunStart.map((run) => run.regressions)].flatMap(Object.values),
    ]) &&
    faults.every(isKnownFault) &&
    Object.values(workloads).every(
      ({ revision, working, lacking, failing }) =>
        [[revision], working, failing].every(areStrings) && areNumbers([lacking]),
    ) &&
    changes.every(
      ({ hostname, kind, operatorId, replaced, set }) =>
        changeKinds.includes(kind) && [[hostname, operatorId], replaced, set].every(areStrings),
    )
  );
}
