import type { OpenedStack } from "../lib/config/load.ts";

/**
 * Lists what a step must not print. The list is an input of the step, so its order is stable.
 *
 * @param withCaKeys - Whether its request has a config with the CAs' keys. No other step gets them.
 */
export function secretsToHide(
  { secretValues, bundle }: Pick<OpenedStack, "secretValues" | "bundle">,
  { withCaKeys = false } = {},
): string[] {
  const withheld = withCaKeys ? [] : Object.values(bundle.certs).map(({ key }) => key);
  return secretValues.filter((value) => !withheld.includes(value)).sort();
}
