/**
 * Decides whether a change may go ahead, given the regressions. It is pure. gates/baseline.ts reads
 * the cluster, waits, and stores the result.
 */

import type { NodeRef } from "../model/declared.ts";
import type { Batch } from "../model/step.ts";
import type { Baseline } from "../observe/baseline.ts";
import type { ClusterHealth } from "../observe/cluster-health.ts";
import { type Condition, failing } from "../model/conditions.ts";
import type { StorageCondition } from "../observe/storage/checks.ts";
import {
  findRegressions,
  forgetRepaired,
  isAmended,
  isEssential,
  severitiesOf,
  worseThan,
} from "./regressions.ts";

/** A change that waits for the comparison. */
export interface Candidate {
  /** The nodes that change. Only a Kubernetes upgrade has several. */
  readonly nodes: readonly NodeRef[];
  readonly batch: Batch;
  /** Whether the storage gate follows, which waits for healthy storage by itself. */
  readonly precedesStorageGate: boolean;
}

/** What a comparison means for a change, and the baseline to store. */
export type Admission = { readonly baseline: Baseline } & (
  | /** The node is broken or unverified. The change may be its repair, so nothing holds it back. */
  {
      readonly type: "repair";
      /** Whether only its own fault gets it past regressions. */
      readonly passesHalt: boolean;
      /** Whether it has an essential fault, and is not merely unverified. */
      readonly isBroken: boolean;
    }
  /** The change may go ahead, and so may the rest of its batch. */
  | { readonly type: "admitted" }
  /** Only storage has regressed, and that is left to this change's storage gate. */
  | { readonly type: "deferred" }
  | { readonly type: "waiting"; readonly regressions: ClusterHealth["faults"] }
);

/**
 * A change waits for every regression, with one exception. A revert or a fix of a changed node
 * (`isAmended`) only waits for those that its own run has added.
 *
 * @param accepted - The names of the regressions that the user accepts.
 */
export function judgeAdmission(
  current: Baseline,
  health: ClusterHealth,
  { nodes, batch: { runId, revisions }, precedesStorageGate }: Candidate,
  accepted: readonly string[] | undefined,
): Admission {
  const found = findRegressions(current, health, accepted);
  const compared = { ...forgetRepaired(current, health), regressions: severitiesOf(found) };
  const inherited =
    current.inherited?.runId === runId
      ? current.inherited
      : { runId, regressions: compared.regressions };
  // While there are regressions, the earlier revisions remain, so that an edit stays a revert.
  const duringHalt = { ...compared, inherited, revisions: { ...revisions, ...current.revisions } };
  const goingOn = { ...compared, revisions: { ...current.revisions, ...revisions } };
  const { isBroken, isUnverified } = stateOf(nodes, health);
  if (isBroken || isUnverified) {
    const baseline = found.length > 0 ? duringHalt : goingOn;
    return { type: "repair", passesHalt: found.length > 0 && !isUnverified, isBroken, baseline };
  }

  const amends =
    found.length > 0 &&
    nodes.every(({ hostname }) => isAmended(current, hostname, revisions[hostname]));
  const relevant = amends ? worseThan(inherited.regressions, found) : found;
  const regressions = relevant.filter((each) => !(precedesStorageGate && mayHeal(each)));
  if (regressions.length > 0)
    return { type: "waiting", regressions, baseline: amends ? duringHalt : compared };
  const type = relevant.length > 0 ? "deferred" : "admitted";
  if (amends) return { type, baseline: duringHalt };
  // The storage gate may yet halt it, and a revert of another node must then still be one.
  return {
    type,
    baseline: type === "deferred" ? { ...compared, revisions: duringHalt.revisions } : goingOn,
  };
}

/** A Kubernetes upgrade of several nodes is never the repair of one. */
function stateOf([node, ...others]: readonly NodeRef[], health: ClusterHealth) {
  const hostname = others.length === 0 ? node?.hostname : undefined;
  // Only nodes with a Node are read. One that is in etcd without it has a broken kubelet.
  const lacksNode = hostname !== undefined && !health.members.includes(hostname);
  const isOwn = (fault: Condition) => isEssential(fault) && fault.subject.name === hostname;
  return {
    isBroken: lacksNode || failing(health.faults).some(isOwn),
    isUnverified: health.unverified.some((name) => name === hostname),
  };
}

/** Whether it is a problem of storage that the storage gate waits for. */
export const mayHeal = (fault: Condition | StorageCondition): fault is StorageCondition =>
  "waitPolicy" in fault && fault.waitPolicy !== "no-wait";
