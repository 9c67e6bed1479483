import { writeFileSync } from "node:fs";
import * as pulumi from "@pulumi/pulumi";
import type { Plan } from "../../lib/rollout/model/plan.ts";
import { formatNotices, formatPlan, formatRefusals } from "../../lib/rollout/plan/format.ts";
import { UserError } from "../../lib/util/errors.ts";
import { redactValues } from "../../lib/util/redact.ts";
import { log } from "./log.ts";

/**
 * Prints a plan, and writes it as JSON to the file that `PHOEBE_PLAN_FILE` names.
 *
 * @throws {UserError} If the plan has refusals: unsafe changes that stop the whole run.
 */
export function reportPlan(plan: Plan): void {
  const file = process.env.PHOEBE_PLAN_FILE;
  if (file) writeFileSync(file, `${JSON.stringify(redactValues(plan), undefined, 2)}\n`);

  if (plan.refusals.length > 0) throw new UserError(formatRefusals(plan.refusals));
  // Omit the planned steps during `pulumi up`: Pulumi would print them last, below any error.
  const lines = pulumi.runtime.isDryRun() ? formatPlan(plan) : formatNotices(plan);
  const needsAttention = plan.blocked.length + plan.warnings.length > 0;
  if (lines.length > 0) log(needsAttention ? "warn" : "info", lines.join("\n"));
}
