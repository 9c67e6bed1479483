/**
 * Asks talosctl whether a node's next Talos loads the config that the node is upgraded with. That is
 * mostly the active config, because an edit follows the upgrade. talosctl is at least as new as the
 * declared Talos, and has the same rules.
 */

import pMap from "p-map";
import { oneLine } from "../../util/lines.ts";
import { minorOf } from "../../util/versions.ts";
import type { Declared, NodeSpec } from "../model/declared.ts";
import type { Action } from "../model/plan.ts";
import { hideQuotedValues } from "../model/show-changes.ts";

/** A node's tasks, each with the config that the node has after it. */
interface NodeTasks {
  readonly node: NodeSpec;
  readonly tasks: readonly { readonly action: Action; readonly config: string }[];
}

/** Lists the nodes that would boot a new minor version of Talos with a config that it rejects. */
export async function findUnloadableConfigs(
  { findConfigError }: Pick<Declared, "findConfigError">,
  planned: readonly NodeTasks[],
) {
  const ask = async ({ node: { hostname, machineConfig }, tasks }: NodeTasks) => {
    const upgrade = tasks.find(
      ({ action }) => action.type === "upgrade" && minorOf(action.to) > minorOf(action.from),
    );
    // The declared config was validated when it was rendered.
    if (!upgrade || upgrade.config === machineConfig) return [];
    const error = await findConfigError?.(upgrade.config);
    if (error === undefined) return [];
    const reason = oneLine(hideQuotedValues(error, [upgrade.config]));
    return [{ hostname, reason, isAtUpgrade: true as const }];
  };
  return (await pMap(planned, ask, { concurrency: 4 })).flat();
}
