/**
 * The baseline: what was already unhealthy when a rollout began, and what the rollout has done
 * since. It is a ConfigMap (observe/baseline.ts), so that it outlasts the run, and every operator
 * sees it. health/take-baseline.ts takes it, health/regressions.ts compares the cluster with it, and
 * gates/baseline.ts writes it.
 *
 *   absent --- a run is about to change its first node ---> present
 *   present --- the last comparison passes, or a restore ---> absent
 */

import { z } from "zod";
import { isKnownFault, type KnownFault } from "./conditions.ts";

const strings = z.array(z.string()).readonly();

const severitiesSchema = z.record(z.string(), z.number()).readonly();
/** How bad each of a set of faults is, by a digest of what identifies it. */
export type Severities = z.infer<typeof severitiesSchema>;

const knownWorkloadSchema = z.object({
  revision: z.string(),
  /** The hostname of each pod that worked. */
  working: strings,
  /** How many other pods the workload wanted. */
  lacking: z.number(),
  /** The IDs of the lacking pods that were not just starting. An unscheduled pod's is empty. */
  failing: strings,
});
/** What a workload was like before the rollout, or when its entry was last refreshed. */
export type KnownWorkload = Readonly<z.infer<typeof knownWorkloadSchema>>;

/** What a rollout can do to a node. */
const changeKinds = ["talos", "kubernetes", "config", "reboot"] as const;

const recordedChangeSchema = z.object({
  hostname: z.string(),
  kind: z.enum(changeKinds),
  /** The ID of the process that made it. */
  operatorId: z.string(),
  /** The image, the Kubernetes versions, or the digests of the settings' values that it replaced. */
  replaced: strings,
  /** What it set instead, in the same form. */
  set: strings,
  /** Whether it is an upgrade that a config change follows. */
  awaitsConfig: z.boolean().optional(),
});
/** One thing that a rollout has done to a node. */
export type RecordedChange = Readonly<z.infer<typeof recordedChangeSchema>>;

const baselineSchema = z.object({
  /** The hostnames of the nodes that are compared: those that had joined, or were changed. */
  joined: strings,
  faults: z.array(z.custom<KnownFault>(isKnownFault)).readonly(),
  /** By a digest of the workload's kind and name. */
  workloads: z.record(z.string(), knownWorkloadSchema).readonly(),

  /** When it was taken, or a node was last changed, in seconds since the Unix epoch. */
  updatedAt: z.number(),
  /** What the rollout has done so far, oldest first. */
  changes: z.array(recordedChangeSchema).readonly(),
  /** Whether any change rebooted a node or restarted a service, even if it was rolled back. */
  hasDisrupted: z.boolean(),

  /** The regressions of the last comparison. */
  regressions: severitiesSchema,
  /** The regressions of a run's first comparison, for the last two runs, which may take turns. */
  atRunStart: z
    .array(z.object({ runId: z.string(), regressions: severitiesSchema }))
    .readonly()
    .optional(),
  /** The ID of the last batch before which the comparison found nothing. */
  passedBatch: z.string().optional(),
});
/** The record of one rollout, which may take several runs. */
export type Baseline = Readonly<z.infer<typeof baselineSchema>>;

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
    return baselineSchema.parse(JSON.parse(text ?? ""));
  } catch {
    return emptyBaseline;
  }
}

/** Whether a rollout has edited nodes, and each of them has got back all that it had before. */
export function isReverted({ changes }: Baseline): boolean {
  const edits = changes.filter(({ kind }) => kind !== "reboot");
  const histories = Map.groupBy(edits, ({ hostname, kind }) => `${hostname} ${kind}`);
  return edits.length > 0 && [...histories.values()].every(endsAsItBegan);
}

function endsAsItBegan(changes: readonly RecordedChange[]): boolean {
  const [missing, added] = [new Set<string>(), new Set<string>()];
  for (const { replaced, set } of changes) {
    for (const value of replaced) if (!added.delete(value)) missing.add(value);
    for (const value of set) if (!missing.delete(value)) added.add(value);
  }
  return missing.size === 0;
}
