/** Reads the steps of a run's stops. */

import { mayLast } from "../../lib/config/allow.ts";
import type { AllowStep, NextStep } from "../../lib/rollout/stop/next-step.ts";

/** A run, or a finding of a plan with its steps. */
interface Stopped {
  readonly nextSteps: readonly NextStep[];
}

const allowStepsOf = ({ nextSteps }: Stopped) =>
  nextSteps.filter((step): step is AllowStep => step.action === "allow");

/** The actions of the steps, such as `wait` or `pause`, the first step first. */
export const actionsOf = ({ nextSteps }: Stopped) => nextSteps.map(({ action }) => action);

/** The value of `PHOEBE_ALLOW` that a stop offers. Empty if it offers none. */
export const oneRunNamesOf = (run: Stopped) => [
  ...new Set(
    allowStepsOf(run).flatMap((step) => (step.in === "run" ? [...step.kept, ...step.names] : [])),
  ),
];

/** The names that a stop offers for the stack file. */
export const lastingNamesOf = (run: Stopped) =>
  allowStepsOf(run).flatMap(({ names }) => (names.every(mayLast) ? names : []));
