/** Turns conditions into the facts that a stop, a wait or a warning quotes. */

import { oneLine } from "../../util/lines.ts";
import type { Condition } from "../model/conditions.ts";
import { hideQuotedValues } from "../model/show-changes.ts";

/** How many conditions a message lists. */
export const maxListed = 20;

/** Describes a condition outside the context of its node. */
export const describeFault = ({ subject, message }: Condition) =>
  subject.kind === "node" ? `${subject.name}: ${message}` : message;

/**
 * A condition's message, followed by the component's own words.
 *
 * @param configs - The configs whose secrets those words may quote.
 */
export function quoteFault({ message, error }: Condition, configs: readonly string[]): string {
  if (!error) return message;
  const words = oneLine(hideQuotedValues(error, configs));
  return `${message}: ${words}`;
}
