/**
 * Decides what it means that a core probe (evidence.ts) has not passed: before a rollout's first
 * change, before a change spreads to another node, and at the end of the rollout.
 */

import { isAllowed } from "../../config/overrides.ts";
import { withoutTransitional } from "../health/between-nodes.ts";
import { nameOfFault } from "../health/faults.ts";
import type { Baseline, Obstacle, RolloutChange } from "../model/baseline.ts";
import type { Condition, ProbeType } from "../model/conditions.ts";
import {
  coreProbes,
  hasFailedLast,
  hasWorkedAnywhere,
  havePassed,
  listMissingTests,
  type MissingTest,
  valuesToTest,
} from "./evidence.ts";

/** What a core probe has shown on one node. A probe that is `blocked` could not run. */
export type TestResult = { readonly hostname: string; readonly type: ProbeType } & (
  | { readonly state: "passed" }
  | { readonly state: "failed"; readonly fault: Condition }
  | { readonly state: "blocked"; readonly fault: Condition; readonly obstacle: Obstacle }
);
type Unpassed = Exclude<TestResult, { state: "passed" }>;

/** A result that stops the rollout, and the override that accepts it. */
export type Objection = Unpassed & { readonly override: string };

/** What the rules need to know about the change whose turn it is. */
export type NextChange = Pick<RolloutChange, "hostnames" | "mayRemove"> & {
  readonly kind?: RolloutChange["kind"];
  /** Whether the change cannot be the repair of a probe that fails. */
  readonly needsPassingProbes?: boolean;
};

const unpassedIn = (results: readonly TestResult[], type: ProbeType): Unpassed[] =>
  results.flatMap((each) => (each.type === type && each.state !== "passed" ? each : []));

const passesIn = (results: readonly TestResult[], type: ProbeType): boolean =>
  results.some((each) => each.type === type && each.state === "passed");

/**
 * Returns the objection to a result, unless the user has accepted the result. `untested/<probe>` is
 * for a probe that works nowhere. It does not accept a failure that only some nodes have.
 */
function objectTo(
  result: Unpassed,
  worksElsewhere: boolean,
  allow: readonly string[],
): Objection[] {
  const ofNode = nameOfFault(result.fault);
  const ofFailure = worksElsewhere ? ofNode : `untested/${result.fault.subject.part}`;
  const override = result.state === "blocked" ? `untested/${result.obstacle}` : ofFailure;
  return isAllowed(allow, override) || isAllowed(allow, ofNode) ? [] : [{ ...result, override }];
}

/** Objects that no node passes a probe: to its failures, or else to one of its obstacles. */
function objectToAll(
  results: readonly Unpassed[],
  hasWorked: boolean,
  allow: readonly string[],
): Objection[] {
  const failed = results.filter(({ state }) => state === "failed");
  if (failed.length > 0) return failed.flatMap((result) => objectTo(result, hasWorked, allow));
  const objections = results.map((result) => objectTo(result, false, allow));
  if (objections.some(({ length }) => length === 0)) return [];
  // A node that is switched off does not explain why the others cannot be tested.
  const all = objections.flat();
  const cause = all.find((each) => each.state === "blocked" && each.obstacle !== "no-answer");
  return all.filter(({ override }) => override === (cause ?? all[0])?.override);
}

/**
 * Lists why no node could test a change that no node has yet. A probe that fails on the change's
 * own node is no reason, because the change may be the repair. The same goes for an obstacle that
 * the change may remove.
 *
 * @param results - The results of all nodes that are Ready.
 */
export function findObstacles(
  results: readonly TestResult[],
  change: NextChange,
  allow: readonly string[],
): Objection[] {
  const mayBeRepaired = (result: Unpassed) =>
    change.hostnames.includes(result.hostname) &&
    (result.state === "failed" ? !change.needsPassingProbes : mayRemove(change, result));
  return coreProbes.flatMap((type) => {
    const unpassed = unpassedIn(results, type);
    if (passesIn(results, type) || unpassed.some(mayBeRepaired)) return [];
    return objectToAll(unpassed, false, allow);
  });
}

const mayRemove = (change: NextChange, result: TestResult): boolean =>
  result.state === "blocked" && change.mayRemove?.includes(result.obstacle) === true;

/** Lists the missing tests of the earlier changes that this change would take further. */
export function listTestsBefore(baseline: Baseline, next: RolloutChange): MissingTest[] {
  // Such an edit can only be tested once the last node has it, and it may be the repair.
  if (next.onlyEditsManifests) return [];
  const values = valuesToTest(baseline, next);
  return listMissingTests(baseline).filter(({ type, hostname, change }) => {
    if (!hostname) return next.isClusterWide || next.bringsVersion;
    if (!change || next.hostnames.includes(hostname) || change.batchId === next.batch.id)
      return false;
    // Settings are compared by path, because one edit may have another value on each node.
    const isSameEdit = change.paths?.some((path) => next.paths?.includes(path)) ?? true;
    return change.kind === next.kind && isSameEdit && !havePassed(baseline, values, type);
  });
}

/** The missing tests, and what the probes have just shown. */
export interface Attempt {
  readonly baseline: Baseline;
  readonly missing: readonly MissingTest[];
  readonly results: readonly TestResult[];
  readonly allow: readonly string[];
  /** The change whose turn it is. Undefined at the end of the rollout. */
  readonly next?: NextChange;
}

/** Lists the results that keep a change from spreading, or the rollout from ending. */
export function findObjections(attempt: Attempt): Objection[] {
  const { baseline, missing, allow, next } = attempt;
  const results = attempt.results.map((result) => withStoredFailure(baseline, result));
  const objections = missing.flatMap(({ type, hostname }) => {
    const unpassed = unpassedIn(results, type);
    const worksElsewhere = passesIn(results, type) || hasWorkedAnywhere(baseline, type);
    const object = (result: Unpassed) => objectTo(result, worksElsewhere, allow);
    if (hostname) {
      const own = unpassed.filter((result) => result.hostname === hostname);
      return own
        .filter((result) => !mayTestOnNext({ ...attempt, results }, result))
        .flatMap(object);
    }
    return objectToAll(unpassed, worksElsewhere, allow);
  });
  const isExpected = ({ fault }: Objection) =>
    next !== undefined && withoutTransitional([fault], allow).length === 0;
  return objections.filter((each) => !isExpected(each));
}

/** A probe that has failed on a node keeps failing while it cannot run there again. */
function withStoredFailure(baseline: Baseline, result: TestResult): TestResult {
  const { hostname, type } = result;
  if (result.state !== "blocked" || !hasFailedLast(baseline, hostname, type)) return result;
  const message = `the check ${result.fault.subject.part} has failed, and cannot be repeated: ${result.fault.message}`;
  return { hostname, type, state: "failed", fault: { ...result.fault, message } };
}

/** Whether the next node may get a change in order to test it, after this result on another node. */
function mayTestOnNext({ baseline, missing, results, next }: Attempt, result: Unpassed): boolean {
  const [nextNode] = next?.hostnames ?? [];
  if (!next || !nextNode) return false;
  const { hostname, type } = result;
  const onNext = (probe: ProbeType) =>
    results.find((each) => each.hostname === nextNode && each.type === probe);
  const hasWorkedOn = (node: string, probe: ProbeType) => baseline.probes?.[node]?.includes(probe);
  // No more than one node may have an untested change, besides the node that tests it.
  const isOnOneNode = (probe: ProbeType) =>
    new Set(missing.flatMap((each) => (each.type === probe ? each.hostname : []))).size <= 1;

  // The next node can stand in for a node that cannot be tested, or that has always failed alone.
  if (onNext(type)?.state === "passed") {
    const hasOwnOldFault = !hasWorkedOn(hostname, type) && hasWorkedOn(nextNode, type) === true;
    return (result.state === "blocked" || hasOwnOldFault) && isOnOneNode(type);
  }

  // The repair of the pod network shows only once two nodes have it. Names may not resolve until
  // the repair has reached the node of the DNS pods.
  const network = onNext("PodReachable");
  if (!network || hasWorkedOn(hostname, type) || hasWorkedOn(nextNode, "PodReachable"))
    return false;
  const isBroken = network.state === "failed";
  const needsNextNode =
    type === "PodReachable"
      ? isBroken || mayRemove(next, network)
      : type === "NamesResolve" && isBroken && result.state === "failed";
  return needsNextNode && isOnOneNode("PodReachable");
}
