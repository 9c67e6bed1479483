/**
 * A rollout's one memory: the list of what has yet to pass. A change *opens* tests, a pass *closes*
 * them, and a failure *stands*. The rollout ends when the list is empty, and a halt ends when the
 * list has no failure.
 *
 * | Kind         | Opened by                               | Closed when                           |
 * |--------------|-----------------------------------------|---------------------------------------|
 * | `values`     | a node's new config or image            | any node with those values has passed |
 * |              |                                         | the core probes                       |
 * | `probe`      | a new node, or a change of the cluster  | that node, or else any, has passed it |
 * | `all probes` | whatever may break every node at once   | no node fails a probe that it passed  |
 * | `workloads`  | a change of a release or an object      | its workloads are rolled out          |
 * | `manifests`  | an edit that may alter Talos's manifests| their objects are applied             |
 * | `failure`    | a regression, or a probe that has failed| see below                             |
 *
 * A failure ends when a comparison no longer finds it. A probe that is not repeated, or cannot run,
 * keeps its failure, until a change that may be the fix *forgives* it.
 *
 * probes/untested.ts decides when a test that has not passed keeps a change from spreading.
 */

import { isDeepStrictEqual } from "node:util";
import { keyOf, severitiesOf } from "../health/faults.ts";
import type { Failure } from "../model/baseline.ts";
import {
  type Baseline,
  hasEdits,
  type OpenTest,
  originalValuesIn,
  type ProposedChange,
  type RecordedChange,
  type RequiredProbes,
  type Severities,
  testsIn,
} from "../model/baseline.ts";
import {
  asKnownFault,
  type Condition,
  type ConditionType,
  coreProbes,
  isProbe,
  type KnownFault,
  type ProbeType,
} from "../model/conditions.ts";
import type { Regression } from "./compared.ts";

/** Adds those of these tests that are not open yet. */
export function openTests(baseline: Baseline, ...tests: readonly OpenTest[]): Baseline {
  const isNew = (test: OpenTest) => !baseline.open.some((each) => isDeepStrictEqual(each, test));
  return { ...baseline, open: [...baseline.open, ...tests.filter(isNew)] };
}

export const closeTests = (baseline: Baseline, closes: (test: OpenTest) => boolean): Baseline => ({
  ...baseline,
  open: baseline.open.filter((test) => !closes(test)),
});

/** The tests of a new node. Without a hostname, those of a change that reaches the whole cluster. */
export const coreTests = (hostname?: string): OpenTest[] =>
  coreProbes.map((type) => ({ kind: "probe", type, ...(hostname && { hostname }) }));

// What has yet to pass

/** Whether the next comparison has to run the probes on all nodes. */
export const awaitsProbes = (baseline: Baseline): boolean =>
  testsIn(baseline, "all probes").length > 0 || listRegressions(baseline).some(isFailedProbe);

/** Lists the changed releases and objects that have not been rolled out since their last change. */
export const unfinishedReleasesIn = (baseline: Baseline | undefined): string[] =>
  testsIn(baseline, "workloads").map(({ release }) => release);

/** Lists the nodes that have to pass the core probes themselves, as a new node does. */
export const newNodesIn = (baseline: Baseline): string[] =>
  testsIn(baseline, "probe").flatMap(({ hostname }) => hostname ?? []);

/** A core probe that has yet to pass. A probe that could not run is no evidence. */
export interface MissingTest {
  readonly type: ProbeType;
  /** The node that has to pass the probe. Undefined if any node will do. */
  readonly hostname?: string;
  /** The change that awaits the test. Undefined for a new node, and if any node will do. */
  readonly change?: RecordedChange & { readonly batchId: string };
}

/** Lists the core probes that have to pass before the rollout can end. */
export function listMissingTests(baseline: Baseline): MissingTest[] {
  const hasChanges = hasEdits(baseline) || baseline.releases;
  const ofProbes = testsIn(baseline, "probe").filter(({ hostname }) => hostname || hasChanges);
  const ofValues = testsIn(baseline, "values").flatMap(({ hostname, values, batchId }) => {
    // A change that was cancelled or rolled back has left the baseline, and needs no test.
    const change = baseline.changes.findLast(
      (each) => each.hostname === hostname && each.set.includes(values[0] ?? ""),
    );
    if (!change) return [];
    const remaining = remainingOf(baseline, change, values);
    return coreProbes
      .filter((type) => !havePassed(baseline, remaining, type))
      .map((type) => ({ type, hostname, change: { ...change, batchId } }));
  });
  return [...(ofProbes as MissingTest[]), ...ofValues];
}

/** Whether a rollout has probes to run before it can end. */
export const awaitsTests = (baseline: Baseline | undefined): boolean =>
  baseline !== undefined && (awaitsProbes(baseline) || listMissingTests(baseline).length > 0);

/** Whether a rollout has ended, and its baseline only keeps the tests of nodes that are paused. */
export function onlyAwaitsPausedNodes(baseline: Baseline, unpaused: readonly string[]): boolean {
  const { joined, changes, releases, open } = baseline;
  const isParked = (test: OpenTest) =>
    test.kind === "probe" && !!test.hostname && !unpaused.includes(test.hostname);
  return joined.length + changes.length === 0 && !releases && open.every(isParked);
}

/** Selects those of a change's values that no later change of its node has replaced. */
function remainingOf({ changes }: Baseline, change: RecordedChange, values: readonly string[]) {
  const later = changes.slice(changes.indexOf(change) + 1);
  const replaced = new Set(
    later.flatMap((each) => (each.hostname === change.hostname ? each.replaced : [])),
  );
  return values.filter((value) => !replaced.has(value));
}

/** Whether each of these values has passed a probe on some node. */
export function havePassed(baseline: Baseline, values: readonly string[], type: ProbeType) {
  const passed = new Set(baseline.testedValues?.[type]);
  return values.every((value) => passed.has(value));
}

/** Selects the values of a change that have to be tested, leaving out those that it restores. */
export function valuesToTest({ changes }: Baseline, { hostnames, toTest = [] }: ProposedChange) {
  const original = originalValuesIn(changes.filter((each) => hostnames.includes(each.hostname)));
  return toTest.filter((value) => !original.includes(value));
}

/** Lists the values that a node has got from the rollout, and that still lack a test. */
export function untestedValuesOn(
  baseline: Baseline,
  hostname: string,
  kind: RecordedChange["kind"],
) {
  const passed = coreProbes.map((type) => new Set(baseline.testedValues?.[type]));
  return baseline.changes
    .filter((change) => change.hostname === hostname && change.kind === kind)
    .flatMap((change) => remainingOf(baseline, change, change.set))
    .filter((value) => !passed.every((values) => values.has(value)));
}

// Passes

/** One probe on one node. */
export interface Probed {
  readonly hostname: string;
  readonly type: ConditionType;
}

/** Closes the tests, and ends the failures, of probes that a node has passed with these values. */
export function afterPasses(
  baseline: Baseline,
  passes: readonly Probed[],
  values: readonly string[] = [],
): Baseline {
  const testedValues = { ...baseline.testedValues };
  for (const { type } of passes.filter((pass) => coreProbes.some((type) => type === pass.type)))
    testedValues[type] = [...new Set([...(testedValues[type] ?? []), ...values])];
  const tested = passes.length > 0 ? { ...baseline, testedValues } : baseline;
  const hasPassed = (type?: ConditionType, hostname?: string) =>
    passes.some((pass) => pass.type === type && pass.hostname === (hostname ?? pass.hostname));
  return closeTests(tested, (test) => {
    if (test.kind === "probe") return hasPassed(test.type, test.hostname);
    if (test.kind === "failure") return hasPassed(test.fault?.type, test.fault?.subject.name);
    return test.kind === "values" && coreProbes.every((it) => havePassed(tested, test.values, it));
  });
}

// Failures

/** A fault, with what a comparison knows about it. */
type Found = Condition & Pick<Regression, "isDownWithNode">;

/** Adds failures, or updates them. */
export function afterFailures(baseline: Baseline, faults: readonly Found[]): Baseline {
  const severities = severitiesOf(faults);
  const failures = new Map<string, Failure>();
  for (const found of faults) {
    const key = keyOf(found);
    const details = { fault: asKnownFault(found), isDownWithNode: found.isDownWithNode };
    failures.set(key, { kind: "failure", key, severity: severities[key] ?? 0, ...details });
  }
  const { open } = closeTests(baseline, (test) => "key" in test && failures.has(test.key));
  return { ...baseline, open: [...open, ...failures.values()] };
}

export function findFailure(baseline: Pick<Baseline, "open">, fault: KnownFault) {
  const key = keyOf(fault);
  return baseline.open.find((test): test is Failure => "key" in test && test.key === key);
}

export const isFailedProbe = (test: OpenTest): test is Failure & { fault: KnownFault } =>
  test.kind === "failure" && test.fault !== undefined && isProbe(test.fault);

/** Lists the probes whose failure stands on a node, by default on any node. */
export const failedProbesOn = (baseline: Partial<Baseline> | undefined, hostname?: string) =>
  (baseline?.open ?? [])
    .filter(isFailedProbe)
    .flatMap(({ fault }) => (!hostname || fault.subject.name === hostname ? fault.type : []));

/** Whether a failure is that of a probe which is not among these. */
const isOtherProbe = (probes: RequiredProbes | undefined, test: OpenTest) =>
  isFailedProbe(test) && !probes?.[test.fault.subject.name]?.includes(test.fault.type);

/** A probe that its node has never passed is no regression. */
const listRegressions = (baseline: Baseline) =>
  testsIn(baseline, "failure").filter((failure) => !isOtherProbe(baseline.probes, failure));

/** Returns the severity of each failure of something that has worked. A halt stands while any does. */
export const regressionsIn = (baseline: Baseline): Severities =>
  Object.fromEntries(listRegressions(baseline).map(({ key, severity }) => [key, severity]));

/** What one comparison with the baseline has seen. */
export interface Comparison {
  /** The regressions that the user does not accept. */
  readonly found: readonly Found[];
  /** The required probes that were due. */
  readonly probed?: RequiredProbes;
  readonly passes?: readonly Probed[];
}

/** Replaces the failures with those that a comparison has found, or has not looked for. */
export function afterComparison(baseline: Baseline, comparison: Comparison): Baseline {
  const { found, probed, passes = [] } = comparison;
  const hasEnded = (test: OpenTest) => test.kind === "failure" && !isOtherProbe(probed, test);
  const next = afterFailures(closeTests(afterPasses(baseline, passes), hasEnded), found);
  return found.some(isProbe) ? openTests(next, { kind: "all probes" }) : next;
}

/** Ends the failures of the probes on these nodes, by default on all. */
export const forgive = (baseline: Baseline, hostnames?: readonly string[]): Baseline =>
  closeTests(
    baseline,
    (test) => isFailedProbe(test) && hostnames?.includes(test.fault.subject.name) !== false,
  );
