/**
 * Keeps the change that may have caused a halt from a node that needs a repair. A node gets its
 * whole declared config, so its repair could otherwise spread the harmful edit.
 *
 * A value is *blamed* if a node that the halt names has got that setting, or a new image, while the
 * node worked and there was no regression. The plan leaves blamed settings out of a repair if it can
 * (plan/repairs.ts). A repair that still has a blamed value waits for as long as there is a sign of
 * harm (`findSignsOfHarm`), and follows the other repairs, which may remove that sign.
 */

import { type Baseline, haltedNodesIn, type ProposedChange } from "../model/baseline.ts";
import { type Condition, isEssential } from "../model/conditions.ts";
import { placesOf } from "./compared.ts";
import { undoesChange } from "./reverts.ts";

/**
 * Lists, for each value that a change sets, the other nodes because of which the value is blamed.
 * Settings are compared by path, because one edit may have a different value for each node.
 *
 * @param damaged - The hostnames of the nodes whose changes are under suspicion.
 */
export function findBlame(
  baseline: Baseline,
  change: ProposedChange,
  damaged: readonly string[],
): string[][] {
  const [hostname = ""] = change.hostnames;
  const suspects = baseline.changes.filter(
    (other) =>
      other.kind === change.kind &&
      other.hostname !== hostname &&
      !other.earlierRegressions &&
      damaged.includes(other.hostname) &&
      hasWorked(baseline, other.hostname),
  );
  if (suspects.length === 0) return change.set.map(() => []);

  // Go by what the node runs. A killed run may have recorded a change that never reached the node.
  const given = new Set(baseline.changes.flatMap(({ set }) => set));
  return change.set.map((value, index) => {
    const isCorrection = given.has(change.replaced[index] ?? "");
    if (isCorrection || undoesChange(baseline, hostname, [value])) return [];
    const path = change.paths?.[index];
    // An image has no path, and nor have the settings in older formats.
    const repeated = suspects.filter(
      ({ paths, set }) => path === undefined || paths?.includes(path) || set.includes(value),
    );
    return repeated.map((other) => other.hostname);
  });
}

/**
 * Selects the regressions that a repair has to wait for, because one of its values may have caused
 * them. A node with a regression counts as named by the halt, because a killed run stores no halt.
 */
export function findSignsOfHarm<T extends Condition>(
  baseline: Baseline,
  regressions: readonly T[],
  change: ProposedChange,
): T[] {
  const damaged = [...haltedNodesIn(baseline), ...regressions.flatMap(placesOf)];
  const blamed = findBlame(baseline, change, damaged).flat();
  if (blamed.length === 0) return [];
  // If the change's own node is damaged too, it may be the cause of the regressions elsewhere, and
  // may need this very change.
  const isDamaged = change.hostnames.some((hostname) => damaged.includes(hostname));
  const isOnBlamedNode = (regression: T) => placesOf(regression).some((it) => blamed.includes(it));
  return regressions.filter((regression) => !isDamaged || isOnBlamedNode(regression));
}

/** Whether a node worked when the rollout began. */
export const hasWorked = ({ joined, faults }: Baseline, hostname: string): boolean =>
  joined.includes(hostname) &&
  !faults.some((fault) => fault.subject.name === hostname && isEssential(fault));
