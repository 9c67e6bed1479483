/**
 * Builds the advice to override a check, by adding its name to `PHOEBE_ALLOW` or `phoebe:allow`.
 */

import { isName, mayLast } from "../../config/allow.ts";
import { type AllowStep, type NextStep, orderSteps } from "./next-step.ts";

/**
 * Returns the step that allows these names for one run. Empty if none of them is a valid name, as
 * for storage that cannot be read.
 *
 * @param kept - The names in `PHOEBE_ALLOW`.
 */
export function allowForRun(names: readonly string[], kept: readonly string[]): AllowStep[] {
  const valid = names.filter(isName);
  return valid.length > 0 ? [{ action: "allow", names: valid, in: "run", kept }] : [];
}

/** Like `allowForRun`, but a name for a lasting fact goes into the stack file instead. */
export function allowLastingOrForRun(name: string, kept: readonly string[]): AllowStep[] {
  if (!isName(name) || !mayLast(name)) return allowForRun([name], kept);
  return [{ action: "allow", names: [name], in: "stack file", kept }];
}

/**
 * Adapts the steps of a stop or a finding to a CI job. Its user can change files, but not
 * `PHOEBE_ALLOW`, so each name that the stack file accepts goes there.
 */
export function adviseForJob<T extends { readonly steps?: readonly NextStep[] }>(problem: T): T {
  const adapt = (step: NextStep): NextStep => {
    if (step.action === "go-back")
      return { ...step, allow: step.allow.filter(mayLast), isCommit: true };
    if (step.action !== "allow" || step.in !== "run") return step;
    return { ...step, in: step.names.every(mayLast) ? "commit" : "terminal" };
  };
  // Ordering joins the names, which are only of use together.
  return { ...problem, steps: problem.steps && orderSteps(problem.steps).map(adapt) };
}
