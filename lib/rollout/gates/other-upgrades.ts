/** Holds a disruption while tuppr upgrades the cluster. tuppr does not know phoebe's lease. */

import { listTupprUpgrades, type TupprUpgrade } from "../../clients/kubernetes/tuppr.ts";
import { oneLine } from "../../util/lines.ts";
import type { ReadContext } from "../model/context.ts";
import { retryIfAny } from "../model/wait.ts";
import { anyApiServer } from "../observe/kubernetes.ts";

/** The phases in which tuppr starts nothing soon. Any other phase counts as an upgrade. */
const idlePhases = ["Completed", "Failed", "MaintenanceWindow"];

function isInProgress({ metadata, status }: TupprUpgrade): boolean {
  const { phase = "Pending", completedNodes = [] } = status ?? {};
  if (phase !== "Pending") return !idlePhases.includes(phase);
  // An upgrade is also pending between two nodes.
  return completedNodes.length > 0 && !metadata.annotations?.["tuppr.home-operations.com/suspend"];
}

/** @throws {RetryableError} If an upgrade is in progress, or if that cannot be read. */
export async function assertNoOtherUpgrade(context: ReadContext): Promise<void> {
  const upgrades = await listTupprUpgrades(await anyApiServer(context));
  retryIfAny(
    upgrades
      .filter(isInProgress)
      .map(({ kind, metadata, status }) =>
        oneLine(`${kind} ${metadata.name} is in progress (${status?.phase})`),
      ),
  );
}
