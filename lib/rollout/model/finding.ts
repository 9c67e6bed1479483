/** What a check of the plan has found, as plain data. format/plan.ts puts a finding into words. */

import type { Remedy } from "../stop/remedy.ts";
import type { Stop, StopNode } from "../stop/stop.ts";

/**
 * What a finding does to the run.
 *
 * - `refusal`: the run changes nothing, because something is certain to break.
 * - `blocker`: a node needs the user's decision. The run does everything else, and then fails.
 * - `warning`: the run goes on.
 */
export type Severity = "refusal" | "blocker" | "warning";

/** A problem, and what the user can do about it. */
export interface Finding {
  readonly severity: Severity;
  /**
   * Empty for the cluster. A check of one node also leaves it empty, and the plan adds the node. A
   * finding about a release has `<namespace>/<release>` here.
   */
  readonly hostnames: readonly string[];
  /** What was found, without a full stop. */
  readonly message: string;
  /**
   * Empty if there is nothing to do, or if `message` is an error from outside the rollout, such as
   * from machine-config/, which says itself how to correct the files.
   */
  readonly remedies: readonly Remedy[];
}

const creatorOf =
  (severity: Severity) =>
  (message: string, ...remedies: Remedy[]): Finding => ({
    severity,
    hostnames: [],
    message,
    remedies,
  });

/** Creates a finding that stops the run before it changes anything. */
export const refusal = creatorOf("refusal");

/** Creates a finding that keeps a node unchanged until the user has decided. */
export const blocker = creatorOf("blocker");

/** Creates a finding that is only shown. */
export const warning = creatorOf("warning");

/** Creates a refusal if the problem is certain to break something, and otherwise a warning. */
export const refusalIf = (isCertain: boolean, message: string, ...remedies: Remedy[]) =>
  (isCertain ? refusal : warning)(message, ...remedies);

/** Returns a copy of a finding that concerns these nodes. */
export const aboutNodes = (hostnames: readonly string[], finding: Finding): Finding => ({
  ...finding,
  hostnames,
});

/** Whether a finding keeps its node from being changed. */
export const prevents = ({ severity }: Finding) => severity !== "warning";

/** Selects the findings that have this severity. */
export const withSeverity = (severity: Severity, findings: readonly Finding[]) =>
  findings.filter((finding) => finding.severity === severity);

/** Builds the `Stop` for a step or a command that finds these refusals on its node. */
export const refusedStopOf = (node: StopNode, refusals: readonly Finding[]): Stop => ({
  code: "refused",
  nodes: [node],
  facts: refusals.map(({ message }) => message),
  remedies: refusals.flatMap(({ remedies }) => remedies),
});

/** Builds the `Stop` for a run whose plan has these blockers. */
export const blockedStopOf = (blockers: readonly Finding[]): Stop => ({
  code: "blocked",
  facts: blockers.map(({ hostnames, message }) => `${hostnames.join(", ")}: ${message}`),
  remedies: blockers.flatMap(({ remedies }) => remedies),
});
