/** Runs the team's checks (lib/operations/team/check.ts) in the Pulumi program. */

import * as pulumi from "@pulumi/pulumi";
import { findUserCommand } from "../../lib/clients/pulumi-process.ts";
import type { Cluster } from "../../lib/config/schema.ts";
import type { PlannedStack } from "../../lib/operations/plan-stack.ts";
import { startChecks } from "../../lib/operations/team/check.ts";
import { formatFinding } from "../../lib/rollout/format/plan.ts";
import { type Finding, prevents, warning, withSeverity } from "../../lib/rollout/model/finding.ts";
import { isJob, log, saveWait } from "./log.ts";
import { readOwnState, readStackState } from "./state.ts";

/** Adds refusals and the run's records to a plan, and prints warnings. */
export type TeamCheck = (planned: PlannedStack) => Promise<PlannedStack>;

/**
 * Begins to read Pulumi's state, so that this overlaps with reading the cluster.
 *
 * @returns A function that judges a plan. It throws a `UserError` if the state cannot be read.
 */
export function startTeamChecks(cluster: Cluster): TeamCheck {
  const name = pulumi.getStack();
  const check = startChecks(name, cluster, (stack) =>
    stack === name ? readOwnState() : readStackState(stack),
  );
  return async (planned) => {
    const keepsToWindows = isJob() && planned.stack.maintenance !== undefined;
    const { findings, records, isRevert, revertedObjects } = await check(planned, {
      keepsToWindows,
    });
    const judged = findings.map(softenInPreview);
    for (const each of withSeverity("warning", judged)) log("warn", formatFinding(each));
    const { plan } = planned;
    const refusals = [...plan.prevented.refusals, ...withSeverity("refusal", judged)];
    if (refusals.length > 0 && refusals.every(({ check }) => check === "follows"))
      saveWait("leader");
    const prevented = { ...plan.prevented, refusals };
    // A revert does not wait for a maintenance window.
    const stack = isRevert ? { ...planned.stack, maintenance: undefined } : planned.stack;
    const closedWindow = planned.closedWindow && { ...planned.closedWindow, revertedObjects };
    return { ...planned, stack, closedWindow, plan: { ...plan, prevented }, records };
  };
}

/** A pull request is previewed before any stack has its changes, and has to save its plan. */
const softenInPreview = (finding: Finding) =>
  finding.check === "follows" && prevents(finding) && findUserCommand()?.subcommand === "preview"
    ? warning(finding.message, ...finding.remedies.slice(0, 1))
    : finding;
