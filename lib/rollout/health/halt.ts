/**
 * Decides what may change while a rollout is halted by a regression: a fault that is new or worse
 * since the rollout began. Only two kinds of change then pass the baseline gate
 * (gates/baseline.ts). Every other gate still applies to them.
 *
 * 1. The repair of a node that is broken, or whose last change has not passed verification. A node
 *    that has lost its Node object is broken. A Kubernetes upgrade never counts as a repair.
 * 2. A revert: a change that restores at least one thing that this rollout replaced on the node, be
 *    it the image, the Kubernetes version or a setting's value. A revert is still stopped by a
 *    regression that is new or worse since the revert's own run began.
 *
 * Any other change, including a fix that is not a revert, waits until the regression clears or the
 * user accepts it. The plan puts reverts first, and undoes the newest change first (plan/node.ts).
 *
 * Some work is not checked by this gate:
 * - a change of a Helm release, which may be the repair (actions/release.ts). Unless a release is
 *   unverified, the nodes come first in a run, so their halt still keeps it from starting
 * - work on a machine that has not joined
 * - settings that only the installer reads
 * - discarding a staged config
 * - a worker's labels and taints, if its config already has them
 * - a change made without the Kubernetes API, because the baseline is stored there
 *
 * Once a comparison has found no regression, the other changes of the same batch reuse that result,
 * unless they wait for storage or a health check.
 */

import { createHmac } from "node:crypto";
import { effectiveChanges, serializeSetting } from "../../machine-config/impact.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { readSetting } from "../../machine-config/read.ts";
import type { Baseline, RecordedChange } from "../model/baseline.ts";
import { type Condition, isBroken, type KnownFault, missingNode } from "../model/conditions.ts";
import type { Batch } from "../model/step.ts";
import { worseThan } from "./faults.ts";
import type { ClusterHealth } from "./regressions.ts";

/** A change that is about to be made. It is compared with the baseline, and then recorded there. */
export interface RolloutChange extends Omit<RecordedChange, "hostname"> {
  /** The nodes that change. Only a Kubernetes upgrade has several. */
  readonly hostnames: readonly string[];
  readonly batch: Batch;
  /** Whether the change reboots a node or may restart a service. */
  readonly disrupts: boolean;
  /** Whether the change may affect a service, so that the probes have to run before it. */
  readonly needsProbes?: boolean;
}

/** What the regressions mean for a change. */
export type HaltDecision<T> =
  /** The change may go ahead, because it repairs an unverified or a broken node. */
  | { readonly type: "repair"; readonly of: "unverified" | "broken" }
  /** The change may go ahead once this list is empty. */
  | { readonly type: "wait"; readonly regressions: readonly T[] };

/**
 * Applies the rules at the top of this file.
 *
 * @param regressions - The regressions in `health`, except those that the user accepts.
 */
export function judgeChange<T extends Condition>(
  baseline: Baseline,
  health: ClusterHealth,
  regressions: readonly T[],
  change: RolloutChange,
): HaltDecision<T> {
  const { kind, hostnames, batch } = change;
  const [hostname = ""] = hostnames;
  if (kind !== "kubernetes") {
    if (health.unverified.includes(hostname)) return { type: "repair", of: "unverified" };
    if (isBroken(faultsOfNode(health, hostname))) return { type: "repair", of: "broken" };
  }

  const start = baseline.atRunStart?.find(({ runId }) => runId === batch.runId);
  const tolerated = isRevert(baseline, change) ? start?.regressions : undefined;
  return { type: "wait", regressions: worseThan(tolerated ?? {}, regressions) };
}

/** Whether a change restores something that the rollout has replaced, on each of its nodes. */
export const isRevert = (baseline: Baseline, { hostnames, set }: RolloutChange) =>
  hostnames.every((hostname) => findUndoneChange(baseline, hostname, set) >= 0);

/**
 * Lists the baseline's probes that a node has to pass after its change. A revert or a repair cannot
 * be held to them, because the cause of their failure may be on another node. The baseline then
 * awaits the probes, so that they still have to pass before the rollout continues or ends.
 */
export function probesRequiredBy(
  baseline: Baseline | undefined,
  change: RolloutChange | undefined,
) {
  if (!baseline || !change || baseline.awaitsProbes || isRevert(baseline, change)) return [];
  return change.hostnames.flatMap((hostname) => baseline.probes?.[hostname] ?? []);
}

/**
 * Returns a node's faults. `health` leaves out a node that has no Node object, so the missing Node
 * is returned as that node's only fault.
 */
function faultsOfNode({ joined, faults }: ClusterHealth, hostname: string): KnownFault[] {
  if (joined.includes(hostname)) return faults.filter(({ subject }) => subject.name === hostname);
  return [missingNode({ hostname })];
}

/**
 * Finds the newest change of a node that replaced one of these values.
 *
 * @returns The change's index in `baseline.changes`, or -1 if setting the values reverts nothing.
 */
export const findUndoneChange = ({ changes }: Baseline, hostname: string, set: readonly string[]) =>
  changes.findLastIndex(
    (change) => change.hostname === hostname && change.replaced.some((id) => set.includes(id)),
  );

/**
 * Returns what a config change replaces and sets, as one digest for each setting.
 *
 * The digests are stored in a ConfigMap, so they are HMACs keyed with the machine token. `replaced`
 * uses the new config's token, and `set` uses the active config's. A change's `replaced` and its
 * revert's `set` thus use the same token, and match even if the change rotates the token.
 */
export function replacedValuesOf(
  active: string,
  config: string,
): Pick<RecordedChange, "replaced" | "set"> {
  const changes = effectiveChanges(active, config);
  const digests = (side: "before" | "after", keyConfig: string) => {
    const key = String(readSetting(documentsIn(keyConfig), "machineToken") ?? keyConfig);
    return changes.map((change) =>
      createHmac("sha256", key)
        .update(serializeSetting(change, side))
        .digest("base64url")
        .slice(0, 12),
    );
  };
  return { replaced: digests("before", config), set: digests("after", active) };
}
