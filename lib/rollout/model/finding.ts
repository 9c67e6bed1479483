/** What a check of the plan has found, as plain data. format/plan.ts puts a finding into words. */

import { type CheckName, checks, overrideFor, withCheckName } from "../../config/checks.ts";
import { allowForRun } from "../stop/override-remedies.ts";
import type { Remedy } from "../stop/remedy.ts";
import type { Stop, StopNode } from "../stop/stop.ts";

/**
 * What a finding does to the run.
 *
 * - `refusal`: the run changes nothing, because something is certain to break.
 * - `blocker`: a node or a release needs the user's decision. The run does the rest, and then fails.
 * - `warning`: the run goes on.
 */
export type Severity = "refusal" | "blocker" | "warning";

/** A problem, and what the user can do about it. */
export interface Finding {
  readonly severity: Severity;
  /** The check that has failed. A warning has one only if the user has overridden that check. */
  readonly check?: CheckName;
  /** What the check's override names, such as `w1/50000`. By default, the node or the release. */
  readonly subject?: string;
  /** Empty for the cluster. A check of one node leaves it empty too, for the plan to fill in. */
  readonly hostnames: readonly string[];
  /** `<namespace>/<release>`, for a finding about a Helm release. */
  readonly release?: string;
  /** What was found, without a full stop. */
  readonly message: string;
  /**
   * Empty if there is nothing to do, or if `message` is an error from outside the rollout, such as
   * from machine-config/, which says itself how to correct the files.
   */
  readonly remedies: readonly Remedy[];
}

/** A check's name, with the subject of its override if that is not just the node or the release. */
export type FailedCheck = CheckName | { readonly check: CheckName; readonly subject: string };

const creatorOf =
  (severity: Severity) =>
  (check: FailedCheck, message: string, ...remedies: Remedy[]): Finding => ({
    severity,
    ...(typeof check === "string" ? { check } : check),
    hostnames: [],
    message,
    remedies,
  });

export const refusal = creatorOf("refusal");
export const blocker = creatorOf("blocker");

export const warning = (message: string, ...remedies: Remedy[]): Finding => ({
  severity: "warning",
  hostnames: [],
  message,
  remedies,
});

/** Creates a refusal if the problem is certain to break something, and otherwise a warning. */
export const refusalIf = (
  check: FailedCheck,
  isCertain: boolean,
  message: string,
  ...remedies: Remedy[]
) => (isCertain ? refusal(check, message, ...remedies) : warning(message, ...remedies));

export const aboutNodes = (hostnames: readonly string[], finding: Finding): Finding => ({
  ...finding,
  hostnames,
});

export const aboutRelease = (release: string, finding: Finding): Finding => ({
  ...finding,
  release,
});

/** Whether a finding keeps its node from being changed. */
export const prevents = ({ severity }: Finding) => severity !== "warning";

export const withSeverity = (severity: Severity, findings: readonly Finding[]) =>
  findings.filter((finding) => finding.severity === severity);

/** Returns the blockers among these findings as refusals, if a run needs the blocked changes. */
export const blockersAsRefusals = (findings: readonly Finding[]): Finding[] =>
  withSeverity("blocker", findings).map((finding) => ({ ...finding, severity: "refusal" }));

/** The overrides that apply to a run (config/overrides.ts). */
export interface Allowed {
  /** The entries of `phoebe:allow` and `PHOEBE_ALLOW`. */
  readonly allow: readonly string[];
  /** The entries of `PHOEBE_ALLOW` alone. A suggested command has to repeat them. */
  readonly allowedForRun: readonly string[];
}

/**
 * Turns each overridden refusal or blocker into a warning. Any other that can be overridden gets
 * its override as a last remedy.
 *
 * @param owner - The node or release that the findings are about, if there is one.
 */
export function applyOverrides(
  findings: readonly Finding[],
  { allow, allowedForRun }: Allowed,
  owner?: string,
): Finding[] {
  return findings.map((finding) => {
    const { check, subject = owner, remedies } = finding;
    if (!check || !checks.get(check)?.override) return finding;
    const override = overrideFor(check, subject);
    return allow.includes(override)
      ? { ...finding, severity: "warning", remedies: [] }
      : { ...finding, remedies: [...remedies, ...allowForRun([override], allowedForRun)] };
  });
}

/** Puts the name of a finding's check before a text, and says if the check is overridden. */
export function labeled(finding: Finding, text: string): string {
  if (!finding.check) return text;
  return withCheckName(finding.check, prevents(finding) ? text : `(overridden) ${text}`);
}

/** Builds the `Stop` for a step or a command that finds these refusals on its node. */
export const refusedStopOf = (node: StopNode, refusals: readonly Finding[]): Stop => ({
  code: "refused",
  nodes: [node],
  facts: refusals.map((each) => labeled(each, each.message)),
  remedies: refusals.flatMap(({ remedies }) => remedies),
});

const withSubject = ({ hostnames, release, message }: Finding) =>
  [release ?? hostnames.join(", "), message].filter(Boolean).join(": ");

export const blockedStopOf = (blockers: readonly Finding[]): Stop => ({
  code: "blocked",
  facts: blockers.map((each) => labeled(each, withSubject(each))),
  remedies: blockers.flatMap(({ remedies }) => remedies),
});
