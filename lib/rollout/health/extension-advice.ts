/** The advice for a node whose extension or kernel module fails. */

import { docLink } from "../../util/paths.ts";
import { type Condition, isWaitingExtension } from "../model/conditions.ts";
import { edit, type Remedy } from "../stop/remedy.ts";

/** Returns the edits that cure these faults, as far as they are about extensions or modules. */
export function adviseOnExtensions(faults: readonly Condition[]): Remedy[] {
  const guide = `See ${docLink("guides/extensions.md#if-the-run-stops")}.`;
  const remedies: Remedy[] = [];
  if (faults.some(isWaitingExtension))
    remedies.push(
      edit(
        "Give the extension the document, module or device that it waits for, or give the node a " +
          `schematic without the extension. ${guide}`,
      ),
    );
  if (faults.some(({ reason }) => reason === "IgnoredParameter"))
    remedies.push(
      edit(
        "Move the parameter into the schematic, as the kernel argument <module>.<name>=<value>. " +
          `That also reaches a module that is loaded before Talos reads its config. ${guide}`,
      ),
    );
  return remedies;
}
