/** Finds out before a node's change which of its probes work, and so are required afterwards. */

import type { FailedProbes } from "../model/baseline.ts";
import {
  allProbes,
  type ConditionType,
  coreProbes,
  type ProbeType,
  probeNames,
} from "../model/conditions.ts";
import type { Context } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { warn } from "../model/events.ts";
import type { HealthSnapshot } from "../model/health-snapshot.ts";
import { sleep } from "../model/wait.ts";
import { type ProbedNode, podSeconds, podSecondsAfter, runProbes } from "./probes.ts";
import {
  isOptional,
  judge,
  type ProbeResult,
  type Problem,
  showsFailure,
  toCondition,
} from "./result.ts";

/** The pause before a probe is tried again, in case DNS, the CNI or an API server is restarting. */
const restartSeconds = 15;

/** The probes whose result is already known. */
export interface EarlierResults {
  readonly required?: readonly ConditionType[];
  readonly failed?: FailedProbes;
  /** Whether to try the optional probes again, because that was long ago. */
  readonly triesOptional?: boolean;
}

/**
 * Finds out which probes work on a node before a change. A probe has to fail twice in the same way,
 * and gets up to three attempts, so that a lost packet or a slow pod does not turn it off. A core
 * probe that has failed earlier gets one attempt, because its node may work by now.
 *
 * @returns The last result of each probe that has run.
 */
export async function tryProbes(
  context: Context,
  probed: ProbedNode,
  { required = [], failed = {}, triesOptional }: EarlierResults,
): Promise<ProbeResult[]> {
  const unknown = allProbes.filter(
    (type) => !required.includes(type) && isWorthTrying(type, failed),
  );
  // An optional probe's failure is not recorded, so any earlier pass shows that it has been tried.
  const types =
    required.length > 0 && !triesOptional ? unknown.filter((type) => !isOptional(type)) : unknown;
  let results = await runProbes(context, probed, types);
  let previous: readonly ProbeResult[] = [];
  const reasonOf = (result: ProbeResult) => `${result.type} ${toCondition(result).reason}`;
  const needsRetry = (result: ProbeResult) => {
    if (["passed", "no-room", "no-partner"].includes(result.kind)) return false;
    if (result.type in failed) return false;
    if (["overdue", "unanswered"].includes(result.kind)) return true;
    // This fails in every air-gapped cluster, and `nslookup` has already repeated its query.
    if (result.type === "ExternalNamesResolve") return false;
    return !previous.map(reasonOf).includes(reasonOf(result));
  };
  for (const round of ["second", "last"]) {
    const unclear = results.filter(needsRetry);
    const mayAnswerSoon = probed.isReady && unclear.some(({ kind }) => kind === "unanswered");
    if (unclear.some(showsFailure) || mayAnswerSoon) await sleep(context, restartSeconds);
    const timeout = round === "last" ? podSecondsAfter(unclear) : podSeconds.usual;
    const retried = await runProbes(context, probed, typesOf(unclear), timeout);
    previous = results;
    results = [...results.filter((each) => !unclear.includes(each)), ...retried];
  }
  const quoted = messagesByType(results, (problem) => problem.quoted ?? problem.message);
  for (const [checks, message] of groupAlike(quoted))
    context.log(`${probed.node.hostname}: ${checks} did not pass before the change: ${message}`);
  return results;
}

/** Whether a probe runs beside the others. A pull that hangs would hold up the whole test pod. */
export const isWorthTrying = (type: ProbeType, failed: FailedProbes): boolean =>
  !(type in failed) || coreProbes.includes(type);

/** Lists the probes that these are the results of. */
export const typesOf = <T>(results: readonly { type: T }[]) => results.map(({ type }) => type);

/** Selects the probes that a node has to pass after its change. */
export async function findRequiredProbes(
  context: Context,
  probed: ProbedNode,
  earlier: EarlierResults,
): Promise<ConditionType[]> {
  const results = await tryProbes(context, probed, earlier);
  const { required = [] } = judge(results, "beforeNode");
  return [...(earlier.required ?? []), ...typesOf(required)];
}

/**
 * Runs the probes that are not required of a changed node, once, because its change may have been
 * the repair. The core probes get their own pod (`isWorthTrying`).
 */
export async function tryUnrequiredProbes(
  context: Context,
  probed: ProbedNode,
  required: readonly ConditionType[],
): Promise<ProbeResult[]> {
  const due = allProbes.filter((type) => !required.includes(type) && !isOptional(type));
  const { core = [], other = [] } = Object.groupBy(due, (type) =>
    coreProbes.includes(type) ? "core" : "other",
  );
  return [
    ...(await runProbes(context, probed, core)),
    ...(await runProbes(context, probed, other)),
  ];
}

/** Reduces the problems among these results to a text each, by default without their errors. */
export const messagesByType = (results: ProbeResult[], textOf = (each: Problem) => each.message) =>
  Object.fromEntries(
    results.flatMap((each) => (each.kind === "passed" ? [] : [[each.type, textOf(each)]])),
  );

/** Returns each message after the probes that have it, such as `the checks egress, pod-start`. */
function groupAlike(failed: FailedProbes) {
  const types = allProbes.filter((type) => type in failed);
  return [...Map.groupBy(types, (type) => failed[type])].map(([message, alike]) => {
    const sorted = alike.map((type) => probeNames[type]).sort();
    return [`the ${sorted.length > 1 ? "checks" : "check"} ${sorted.join(", ")}`, message];
  });
}

/** Warns that these probes do not pass, as they did not before. */
export function warnOfSkipped(context: Context, node: NodeRef, failed: FailedProbes): void {
  for (const [checks, message] of groupAlike(failed)) {
    const text = `skipped ${checks}, which did not pass before the change: ${message}`;
    warn(context, { about: node.hostname, text });
  }
}

/** Warns that these probes had no room to run. */
export function warnOfUntested(context: Context, results: ProbeResult[]): void {
  for (const message of new Set(Object.values(messagesByType(results))))
    warn(context, { about: results[0]?.hostname, text: `not fully tested, because ${message}` });
}

/**
 * The probes that a node has to pass after its change: those that passed before. A new node has
 * already pulled its images and set its clock, so it only has to start a pod and pass the endpoint
 * probe. Its kubelet is not probed, because a new cluster gets its certificate approver later. Its
 * network is tested at the end of the run, when the cluster has DNS (halt/open-tests.ts).
 */
export const probesAfter = (before: HealthSnapshot | undefined): readonly ConditionType[] =>
  before?.isNew ? ["PodStarts", "EndpointAnswers"] : (before?.probes ?? []);
