/**
 * Builds the advice to override a check, by adding its name to `PHOEBE_ALLOW` or `phoebe:allow`.
 */

import { isName, mayLast } from "../../config/allow.ts";
import { type AllowStep, type NextStep, orderSteps } from "./next-step.ts";

/**
 * Returns the advice to add these names to `PHOEBE_ALLOW` for one run. Empty if none of the names
 * is valid, as for storage that cannot be read.
 *
 * @param kept - The current entries of `PHOEBE_ALLOW`, which the suggested command repeats.
 */
export function allowForRun(names: readonly string[], kept: readonly string[]): AllowStep[] {
  const valid = names.filter(isName);
  return valid.length > 0 ? [{ action: "allow", names: valid, in: "run", kept }] : [];
}

/** Like `allowForRun`, but advises `phoebe:allow` if the stack file accepts the name. */
export function allowLastingOrForRun(name: string, kept: readonly string[]): AllowStep[] {
  if (!isName(name) || !mayLast(name)) return allowForRun([name], kept);
  return [{ action: "allow", names: [name], in: "stack file", kept }];
}

/**
 * Adapts an error's advice to a CI job. The job's user can change files, but not `PHOEBE_ALLOW`, so
 * the advice moves each name that the stack file accepts to `phoebe:allow`.
 */
export function adviseForJob<T extends { readonly steps?: readonly NextStep[] }>(problem: T): T {
  const adapt = (step: NextStep): NextStep => {
    if (step.action === "go-back")
      return { ...step, allow: step.allow.filter(mayLast), isCommit: true };
    if (step.action !== "allow" || step.in !== "run") return step;
    return { ...step, in: step.names.every(mayLast) ? "commit" : "terminal" };
  };
  // `orderSteps` merges the `allow` steps first, because the run needs all of their names together.
  return { ...problem, steps: problem.steps && orderSteps(problem.steps).map(adapt) };
}
