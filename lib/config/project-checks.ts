/** Combines the health checks of `Pulumi.yaml` with those of a stack. */

import { isDeepStrictEqual } from "node:util";
import { readProjectSettings, type Settings } from "./settings.ts";

/**
 * Adds the project's health checks to a stack's own. Pulumi would let the stack's list replace the
 * project's. Only an empty list does that, because it has no other meaning.
 */
export function withProjectChecks(root: string, settings: Settings): Settings {
  const own = settings.healthChecks;
  if (!Array.isArray(own) || own.length === 0) return settings;
  const inherited = [readProjectSettings(root).healthChecks ?? []]
    .flat()
    .filter((check) => !own.some((other) => isDeepStrictEqual(other, check)));
  // The stack's own come first, so that an error's index refers to the stack file.
  return { ...settings, healthChecks: [...own, ...inherited] };
}
