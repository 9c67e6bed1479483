/** Formats conditions as the lines that an error, a wait or a warning shows. */

import { oneLine } from "../../util/lines.ts";
import type { Condition } from "../model/conditions.ts";
import { hideQuotedValues } from "../model/show-changes.ts";

/** How many conditions a message lists. */
export const maxListed = 20;

/** Returns a condition's message. A node's condition is prefixed with the node's hostname. */
export const describeFault = ({ subject, message }: Condition) =>
  subject.kind === "node" ? `${subject.name}: ${message}` : message;

/**
 * Returns a condition's message, followed by the component's own error without secrets.
 *
 * @param configs - The configs whose secrets the component's error may quote.
 */
export const quoteFault = (
  { message, error }: Pick<Condition, "message" | "error">,
  configs: readonly string[],
) => (error ? `${message}: ${oneLine(hideQuotedValues(error, configs))}` : message);

/** Returns copies of these conditions, whose messages are those of `quoteFault`. */
export const withQuotedErrors = (faults: readonly Condition[], configs: readonly string[]) =>
  faults.map((fault) => ({ ...fault, message: quoteFault(fault, configs) }));
