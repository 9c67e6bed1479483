/**
 * Decides what may change during a halt. While there is a regression, only two changes pass the
 * baseline gate. Every other gate still applies to them.
 *
 * 1. The repair of a node that is broken or unverified. One that has lost its Node is broken.
 *    An upgrade of Kubernetes is no repair.
 * 2. A change that goes back: it gives a node at least one thing that this rollout replaced there,
 *    be it the image, the Kubernetes version or a setting's value. It stops if there is a regression
 *    that is new or worse since its run began.
 *
 * Anything else, including a fix that is no revert, waits until the regression clears or the user
 * accepts it. The plan puts changes that go back first, and undoes the newest first (plan/node.ts).
 *
 * Some work does not come to this gate: that on a machine which has not joined, settings that only
 * the installer reads, discarding a staged config, and a worker's labels and taints if its config
 * already has them. Nor does a change without the Kubernetes API, which holds the baseline. The
 * changes of one batch share a comparison that has found nothing, unless they wait for storage or a
 * health check.
 */

import { createHmac } from "node:crypto";
import { effectiveChanges, serializeSetting } from "../../machine-config/impact.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { readSetting } from "../../machine-config/read.ts";
import type { Baseline, RecordedChange } from "../model/baseline.ts";
import { type Condition, isBroken, type KnownFault, nodeSubject } from "../model/conditions.ts";
import type { Batch } from "../model/step.ts";
import { worseThan } from "./faults.ts";
import type { ClusterHealth } from "./regressions.ts";

/** What a change takes from a node, and what it gives it instead. */
export interface ReplacedValues {
  readonly replaces: readonly string[];
  readonly sets: readonly string[];
}

/** A change that waits for the comparison with the baseline. */
export interface RolloutChange
  extends ReplacedValues,
    Pick<RecordedChange, "kind" | "awaitsConfig"> {
  /** The nodes that change. Only a Kubernetes upgrade has several. */
  readonly hostnames: readonly string[];
  readonly batch: Batch;
  /** Whether it reboots a node or may restart a service. */
  readonly disrupts: boolean;
}

/** What the regressions mean for a change. */
export type HaltDecision<T> =
  /** The node is unverified, or it is broken. */
  | { readonly type: "repair"; readonly of: "unverified" | "broken" }
  /** The change may go ahead once this list is empty. */
  | { readonly type: "wait"; readonly regressions: readonly T[] };

/**
 * Applies the rules at the top of this file.
 *
 * @param regressions - Those of `health`, without the ones that the user accepts.
 */
export function judgeChange<T extends Condition>(
  baseline: Baseline,
  health: ClusterHealth,
  regressions: readonly T[],
  { kind, hostnames, sets, batch }: RolloutChange,
): HaltDecision<T> {
  const [hostname = ""] = hostnames;
  if (kind !== "kubernetes") {
    if (health.unverified.includes(hostname)) return { type: "repair", of: "unverified" };
    if (isBroken(faultsOfNode(health, hostname))) return { type: "repair", of: "broken" };
  }

  const goesBack = hostnames.every((each) => findUndoneChange(baseline, each, sets) >= 0);
  const start = baseline.atRunStart?.find(({ runId }) => runId === batch.runId);
  const excused = goesBack ? start?.regressions : undefined;
  return { type: "wait", regressions: worseThan(excused ?? {}, regressions) };
}

/** A reading leaves out the nodes without a Node, so all that is known of them is that one fault. */
function faultsOfNode({ joined, faults }: ClusterHealth, hostname: string): KnownFault[] {
  if (joined.includes(hostname)) return faults.filter(({ subject }) => subject.name === hostname);
  return [{ subject: nodeSubject({ hostname }), type: "NodeRegistered", status: "False" }];
}

/**
 * Finds the newest change of a node that replaced one of these values.
 *
 * @returns Its index in `baseline.changes`, or -1 if setting the values does not go back.
 */
export const findUndoneChange = (
  { changes }: Baseline,
  hostname: string,
  sets: readonly string[],
) =>
  changes.findLastIndex(
    (change) => change.hostname === hostname && change.replaced.some((id) => sets.includes(id)),
  );

/**
 * What a config change replaces and sets, as one digest for each setting. The baseline is a ConfigMap, so
 * the digests are keyed with the machine token. It is that of the config which the node has between
 * a change and its revert, so that the two agree even if the change rotates the token.
 */
export function replacedValuesOf(active: string, config: string): ReplacedValues {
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
  return { replaces: digests("before", config), sets: digests("after", active) };
}
