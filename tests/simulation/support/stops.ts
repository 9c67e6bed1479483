/** Reads the remedies of a run's stops. */

import { isAllowed, mayBePermanent } from "../../../lib/config/overrides.ts";
import type { OverrideRemedy, Remedy } from "../../../lib/rollout/stop/remedy.ts";
import type { Stop } from "../../../lib/rollout/stop/stop.ts";

/** A run, or a finding of a plan with its remedies. */
interface Stopped {
  readonly remedies: readonly Remedy[];
}

const overrideRemediesOf = ({ remedies }: Stopped) =>
  remedies.filter((remedy): remedy is OverrideRemedy => remedy.action === "allow");

/** The actions of the remedies, such as `wait` or `pause`, the first remedy first. */
export const actionsOf = ({ remedies }: Stopped) => remedies.map(({ action }) => action);

/** The value of `PHOEBE_ALLOW` that a stop offers. Empty if it offers none. */
export function oneRunNamesOf(run: Stopped): string[] {
  const remedies = overrideRemediesOf(run).filter((remedy) => remedy.in === "run");
  const names = remedies.flatMap((remedy) => remedy.names);
  const kept = remedies.flatMap((remedy) => remedy.kept).filter((name) => !isAllowed(names, name));
  return [...new Set([...kept, ...names])];
}

/** The names that a stop offers for the stack file. */
export const lastingNamesOf = (run: Stopped) =>
  overrideRemediesOf(run).flatMap(({ names }) => (names.every(mayBePermanent) ? names : []));

/** The overrides for which the advice is `phoebe:allow` rather than `PHOEBE_ALLOW`. */
export const stackFileOverridesOf = (run: Stopped) =>
  overrideRemediesOf(run).flatMap((remedy) => (remedy.in === "stack file" ? remedy.names : []));

/** The sentences of the remedies that have no other data. */
export const instructionsOf = ({ remedies }: Stopped) =>
  remedies.flatMap((remedy) => ("instruction" in remedy ? [remedy.instruction] : []));

/** The codes of a run's stops. */
export const codesOf = ({ stops }: { readonly stops: readonly Stop[] }) =>
  stops.map(({ code }) => code);
