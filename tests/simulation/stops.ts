/** Reads the steps of a run's stops. */

import { isAllowed, mayLast } from "../../lib/config/allow.ts";
import type { AllowStep, NextStep } from "../../lib/rollout/stop/next-step.ts";
import type { Stop } from "../../lib/rollout/stop/stop.ts";

/** A run, or a finding of a plan with its steps. */
interface Stopped {
  readonly nextSteps: readonly NextStep[];
}

const allowStepsOf = ({ nextSteps }: Stopped) =>
  nextSteps.filter((step): step is AllowStep => step.action === "allow");

/** The actions of the steps, such as `wait` or `pause`, the first step first. */
export const actionsOf = ({ nextSteps }: Stopped) => nextSteps.map(({ action }) => action);

/** The value of `PHOEBE_ALLOW` that a stop offers. Empty if it offers none. */
export function oneRunNamesOf(run: Stopped): string[] {
  const steps = allowStepsOf(run).filter((step) => step.in === "run");
  const names = steps.flatMap((step) => step.names);
  const kept = steps.flatMap((step) => step.kept).filter((name) => !isAllowed(names, name));
  return [...new Set([...kept, ...names])];
}

/** The names that a stop offers for the stack file. */
export const lastingNamesOf = (run: Stopped) =>
  allowStepsOf(run).flatMap(({ names }) => (names.every(mayLast) ? names : []));

/** The codes of a run's stops. */
export const codesOf = ({ stops }: { readonly stops: readonly Stop[] }) =>
  stops.map(({ code }) => code);
