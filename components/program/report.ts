import { writeFileSync } from "node:fs";
import * as pulumi from "@pulumi/pulumi";
import type { PlannedStack } from "../../lib/operations/plan-stack.ts";
import { readOverrides } from "../../lib/rollout/connect.ts";
import { addAppFindings, type Plan } from "../../lib/rollout/model/plan.ts";
import { formatRefusals, formatWork, noticesOf } from "../../lib/rollout/plan/format.ts";
import { planWithRecord } from "../../lib/rollout/plan/recorded.ts";
import { UserError } from "../../lib/util/errors.ts";
import { redactValues } from "../../lib/util/redact.ts";
import type { LastRun } from "./last-run.ts";
import { log, throwForPulumi } from "./log.ts";

/**
 * Prints a plan, and writes it as JSON to the file that `PHOEBE_PLAN_FILE` names.
 *
 * @throws {UserError} If the plan has refusals.
 */
export function reportPlan(plan: Plan): void {
  const file = process.env.PHOEBE_PLAN_FILE;
  if (file) writeFileSync(file, `${JSON.stringify(redactValues(plan), undefined, 2)}\n`);

  if (plan.refusals.length > 0) throw new UserError(formatRefusals(plan.refusals));
  // Omit the planned steps during `pulumi up`: Pulumi would print them last, below any error.
  const work = pulumi.runtime.isDryRun() ? formatWork(plan) : [];
  if (work.length > 0) log("info", work.join("\n"));
  // Pulumi labels each of them as a warning.
  for (const { text } of noticesOf(plan)) log("warn", text);
}

/** Completes a preview's plan with the last runs of the rollout's steps, and prints it. */
export function reportPreview(
  planned: PlannedStack,
  steps: readonly { readonly lastRun: pulumi.Output<LastRun | undefined> }[],
): void {
  pulumi.all(steps.map(({ lastRun }) => lastRun)).apply((runs) => {
    const recorded = runs.flatMap((run) =>
      run?.request.kind === "rollout" ? { input: run.request.input, record: run.result } : [],
    );
    try {
      const plan = planWithRecord(planned.declared, planned, recorded, readOverrides(process.env));
      reportPlan(addAppFindings(plan, planned.apps));
    } catch (error) {
      throwForPulumi(error);
    }
  });
}
