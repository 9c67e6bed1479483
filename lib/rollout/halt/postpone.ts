/**
 * Decides when the `repair` step postpones its verdict on a node that fails verification, and goes
 * on to the next node. For example, a firewall rule on w1 and w2 has cut w1 off. w1 goes back
 * first, and still fails because w2 still has the rule. Stopping at w1 would keep w2 from ever
 * going back.
 *
 * The node stays unverified meanwhile, so that no run succeeds until it has passed. It also keeps
 * its cordon, unless the next drain needs the node (`uncordonIfNeeded`). actions/repair.ts verifies
 * the node again.
 */

import { isDeepStrictEqual } from "node:util";
import {
  isConnectionTest,
  isSingleFailedCheck,
  mayComeFromOtherNode,
  withoutSideEffects,
} from "../health/between-nodes.ts";
import { keyOf, severitiesOf } from "../health/faults.ts";
import { type Baseline, changedNodesIn } from "../model/baseline.ts";
import { type Condition, failing, isProbe, renderingFaultsIn } from "../model/conditions.ts";
import { onlyUndoes } from "./reverts.ts";

/** A node that fails verification in the `repair` step. */
export interface FailingRepair {
  readonly hostname: string;
  readonly faults: readonly Condition[];
  /** Whether the node runs the config and the image from before its unverified change. */
  readonly isAsBefore: boolean;
  /** Whether the node was unverified before this verification and its change, if any. */
  readonly wasUnverified: boolean;
  /** The hostnames of the nodes that the run has yet to revert or fix. */
  readonly repairedNext: readonly string[];
  /** The hostnames of the nodes on which the run then downgrades Kubernetes. */
  readonly downgradedNext?: readonly string[];
}

/**
 * Whether the verdict on a node is postponed.
 *
 * @param baseline - It includes the change that is being verified.
 */
export function mayPostpone(baseline: Baseline, repair: FailingRepair): boolean {
  const { hostname, faults, isAsBefore, wasUnverified } = repair;
  const { isUndo, earlierFaults } = describeLastChange(baseline, hostname);
  // A node that is cut off can still render its pods, so no other node's repair cures that.
  const hasBrokenPods = renderingFaultsIn(faults).some((fault) => !(keyOf(fault) in earlierFaults));
  if (hasBrokenPods && !isUndo && !isAsBefore) return false;

  const hasOtherSuspect = mayBeCuredBy(repair).some((each) =>
    changedNodesIn(baseline).includes(each),
  );
  const mayBeCutOff = mayComeFromOtherNode(faults);
  // A node that was already unverified keeps its edit, and is cut off. The edit may be harmless,
  // and may only have revealed a fault that another changed node causes.
  if (wasUnverified && !isUndo && hasOtherSuspect && mayBeCutOff) return true;

  // Some settings break connections for as long as the nodes differ, also on the way back. That is
  // only assumed if a connection failed on the way there, because the old state may be harmful.
  const mayOnlyDiffer = isUndo && baseline.hasLostConnection;
  const isExcused = (fault: Condition) =>
    isAsBefore ||
    isSingleFailedCheck(fault) ||
    keyOf(fault) in earlierFaults ||
    (mayOnlyDiffer && isConnectionTest(fault));
  // In all other cases, the node must have no fault that its last change may have caused.
  if (faults.length === 0 || !withoutSideEffects(faults).every(isExcused)) return false;

  // Failed probes are postponed even at the last node, where a failure would roll the repair back.
  if (faults.every(isProbe)) return true;
  return hasOtherSuspect && (isUndo || isAsBefore || mayBeCutOff);
}

/**
 * Lists the nodes whose later repair may cure a node. A downgrade of Kubernetes waits for all of
 * etcd's members, so it never reaches a node whose etcd fails.
 */
function mayBeCuredBy({ faults, repairedNext, downgradedNext = [] }: FailingRepair) {
  const isEtcdDown = failing(faults).some(
    (fault) => fault.subject.part === "etcd" && !isSingleFailedCheck(fault),
  );
  return isEtcdDown ? repairedNext : [...repairedNext, ...downgradedNext];
}

/**
 * Returns whether a node's last change is an undo, and the faults from before that change. If the
 * change was tried several times, this goes by the first attempt, which may have caused a fault.
 */
function describeLastChange(baseline: Baseline, hostname: string) {
  const own = baseline.changes.filter((each) => each.hostname === hostname);
  const lastOther = own.findLastIndex(({ set }) => !isDeepStrictEqual(set, own.at(-1)?.set));
  const firstAttempt = lastOther + 1;
  const { set = [], earlierRegressions } = own[firstAttempt] ?? {};
  return {
    isUndo: onlyUndoes({ changes: own.slice(0, firstAttempt) }, { hostnames: [hostname], set }),
    earlierFaults: { ...severitiesOf(baseline.faults), ...earlierRegressions },
  };
}
