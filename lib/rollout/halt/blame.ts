/**
 * Keeps the change that may have caused a halt from a node that needs a repair. A node gets its
 * whole declared config, so its repair could otherwise spread the harmful edit.
 *
 * A value is *blamed* if a node that the halt names has got that setting, or a new image, while the
 * node worked and there was no regression. The plan leaves blamed settings out of a repair if it can
 * (plan/repairs.ts). A repair that still has a blamed value waits for as long as there is a sign of
 * harm (`findSignsOfHarm`), and follows the other repairs, which may remove that sign.
 *
 * A repair or a fix is no exception: it has to work on the nodes that have it before it goes on
 * (`findUncured`).
 */

import { mayComeFromOtherNode } from "../health/between-nodes.ts";
import {
  type Baseline,
  haltedNodesIn,
  hasWorked,
  type ProposedChange,
  type RecordedChange,
} from "../model/baseline.ts";
import { type Condition, hostnameIn, isProbe } from "../model/conditions.ts";
import { hostnamesOf } from "../model/declared.ts";
import { placesOf, type Regression } from "./compared.ts";
import { remainingOf, valuesToTest } from "./open-tests.ts";
import { goesBackOn } from "./reverts.ts";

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
      (other.kind === change.kind || change.kind === "install") &&
      other.hostname !== hostname &&
      !other.earlierRegressions &&
      damaged.includes(other.hostname) &&
      hasWorked(baseline, other.hostname),
  );
  if (suspects.length === 0) return change.set.map(() => []);

  // Go by what the node runs. A killed run may have recorded a change that never reached the node.
  const given = givenValuesIn(baseline);
  return change.set.map((value, index) => {
    const isCorrection = given.has(change.replaced[index] ?? "");
    if (isCorrection || goesBackOn(baseline, hostname, [value])) return [];
    const path = change.paths?.[index];
    // An image has no path, and nor have the settings in older formats.
    const hasPath = (other: RecordedChange) => path === undefined || other.paths?.includes(path);
    // A first config has every setting, so only its values can be compared.
    const repeated = suspects.filter(
      (other) => other.set.includes(value) || (change.kind !== "install" && hasPath(other)),
    );
    return repeated.map((other) => other.hostname);
  });
}

/**
 * Selects the regressions that a repair has to wait for, because one of its values may have caused
 * them. A node with a regression counts as named by the halt, because a killed run stores no halt.
 */
export function findSignsOfHarm<T extends Condition & Pick<Regression, "unseen" | "unpassedOn">>(
  baseline: Baseline,
  regressions: readonly T[],
  change: ProposedChange,
): T[] {
  const damaged = [...haltedNodesIn(baseline), ...regressions.flatMap(placesOf)];
  const blamed = findBlame(baseline, change, damaged).flat();
  // If the change's own node is damaged too, it may be the cause of the regressions elsewhere, and
  // may need this very change.
  const isDamaged = change.hostnames.some((hostname) => damaged.includes(hostname));
  // It may also be why a test pod cannot run elsewhere, which then shows nothing against a repair.
  const shown = regressions.filter(
    (each) => !(isDamaged && isProbe(each) && each.status === "Unknown"),
  );
  const uncured = findUncured(baseline, shown, change, findTriedOn(baseline, change));
  if (blamed.length === 0) return uncured;
  const isOnBlamedNode = (regression: T) => placesOf(regression).some((it) => blamed.includes(it));
  // A machine that awaits its installation runs nothing, so it neither explains nor cures these.
  const isOfRunningNodes = (regression: T) =>
    change.kind === "install" &&
    (isProbe(regression) ||
      regression.unseen ||
      regression.unpassedOn?.some((it) => blamed.includes(it)));
  return regressions.filter(
    (each) =>
      !isDamaged || isOnBlamedNode(each) || isOfRunningNodes(each) || uncured.includes(each),
  );
}

/**
 * Lists the other nodes that have got a part of this change as a repair or a fix, and still have it.
 * An undo is no such part. A correction of the rollout's own value only counts with the same value.
 */
export function findTriedOn(baseline: Baseline, change: ProposedChange): string[] {
  const [hostname = ""] = change.hostnames;
  const given = givenValuesIn(baseline);
  const parts = change.set.flatMap((value, index) => {
    if (goesBackOn(baseline, hostname, [value])) return [];
    return {
      value,
      path: given.has(change.replaced[index] ?? "") ? undefined : change.paths?.[index],
    };
  });
  const hasPart = (other: RecordedChange) => {
    const remaining = new Set(
      remainingOf(
        baseline,
        other,
        valuesToTest(baseline, { ...other, hostnames: [other.hostname], toTest: other.set }),
      ),
    );
    const paths = new Set(other.paths?.filter((_, index) => remaining.has(other.set[index] ?? "")));
    return parts.some(
      ({ value, path }) => remaining.has(value) || (path !== undefined && paths.has(path)),
    );
  };
  const tries = baseline.changes.filter(
    (other) => other.hostname !== hostname && (other.earlierRegressions || other.isRepair),
  );
  return [...new Set(hostnamesOf(tries.filter(hasPart)))];
}

const givenValuesIn = ({ changes }: Baseline) => new Set(changes.flatMap(({ set }) => set));

/** Whether a change sets nothing but other values for what the rollout has set on its node. */
export function onlyCorrects(baseline: Baseline, { replaced }: ProposedChange): boolean {
  const given = givenValuesIn(baseline);
  return replaced.length > 0 && replaced.every((value) => given.has(value));
}

/**
 * Selects the regressions which show that a repair or a fix has not worked on these nodes. A node
 * that may be cut off shows nothing against a correction, which takes the likely cause off another
 * node as an undo does.
 */
export function findUncured<T extends Condition>(
  baseline: Baseline,
  regressions: readonly T[],
  change: ProposedChange,
  triedOn: readonly string[],
): T[] {
  return triedOn.flatMap((hostname) => {
    const ofNode = regressions.filter(({ subject }) => hostnameIn(subject) === hostname);
    if (onlyCorrects(baseline, change) && mayComeFromOtherNode(ofNode)) return [];
    return regressions.filter((regression) => placesOf(regression).includes(hostname));
  });
}
