import type { OpenedStack } from "../lib/config/load.ts";

/**
 * Lists the secret values that a step must not print. The list is an input of the step, so its
 * order is stable.
 *
 * @param withCaKeys - Whether the step's request has a config with the CAs' private keys. Other
 *   steps never receive those keys, not even in this list.
 */
export function secretsToHide(
  { secretValues, bundle }: Pick<OpenedStack, "secretValues" | "bundle">,
  { withCaKeys = false } = {},
): string[] {
  const withheld = withCaKeys ? [] : Object.values(bundle.certs).map(({ key }) => key);
  return secretValues.filter((value) => !withheld.includes(value)).sort();
}
