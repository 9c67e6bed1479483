/**
 * Recognizes an object that fails a health check only because its work, such as a backup, is still
 * running. Such a check holds back a drain, but its failure says nothing about the cluster's health.
 *
 * No list of kinds could be complete, so the check itself is asked: it has to pass for the same
 * object with a status that says "finished".
 */

import { isMapping } from "../../util/values.ts";

type Status = Readonly<Record<string, unknown>>;

/** Whether a check passes for the object with this status. False if it cannot be evaluated. */
type Passes = (status: Status) => boolean;

const runningPhase =
  /^(running|in[-_ ]?progress|started|(upload|copy|finaliz|snapshott)ing|backing[-_ ]?up|waitingforpluginoperations)$/i;
const queuedPhase = /^(new|pending|queued|starting)$/i;
const finishedPhases = ["Succeeded", "Completed", "Complete", "Done", "Finished"];
/** The types of the conditions that are True while work runs. VolSync has `Synchronizing`. */
const runningConditions = ["Synchronizing", "Running", "InProgress"];

const withLowerCase = (words: readonly string[]) =>
  words.flatMap((word) => [word, word.toLowerCase()]);

/** Lists the ways in which a `phase` or a `state` that means "running" may end. */
function finishPhase(status: Status, passes: Passes): Status[] {
  return ["phase", "state"].flatMap((key) => {
    const phase = String(status[key]);
    const withPhase = (value: string) => ({ ...status, [key]: value });
    // A pod or a volume claim that is pending may be stuck. Its check does not mind "Running".
    const isQueued = queuedPhase.test(phase) && !passes(withPhase("Running"));
    return runningPhase.test(phase) || isQueued ? withLowerCase(finishedPhases).map(withPhase) : [];
  });
}

function finishConditions(status: Status): Status[] {
  const conditions = Array.isArray(status.conditions) ? status.conditions.filter(isMapping) : [];
  const isRunning = (each: Status) =>
    runningConditions.includes(String(each.type)) && each.status === "True";
  if (!conditions.some(isRunning)) return [];
  const finish = (each: Status) => (isRunning(each) ? { ...each, status: "False" } : each);
  return [{ ...status, conditions: conditions.map(finish) }];
}

/** A Job counts its `active` pods, and a CronJob lists its `active` Jobs. */
function finishJob({ active, ...status }: Status): Status[] {
  const isActive = Array.isArray(active) ? active.length > 0 : typeof active === "number";
  return isActive && !status.failed ? [{ ...status, succeeded: 1 }] : [];
}

const finishVolumeSnapshot = (status: Status): Status[] =>
  status.readyToUse === false && !status.error ? [{ ...status, readyToUse: true }] : [];

/** Whether a status that fails a check reports running work, after which the check would pass. */
export function failsOnlyWhileRunning(status: unknown, passes: Passes): boolean {
  if (!isMapping(status)) return false;
  return [
    ...finishPhase(status, passes),
    ...finishConditions(status),
    ...finishJob(status),
    ...finishVolumeSnapshot(status),
  ].some(passes);
}
