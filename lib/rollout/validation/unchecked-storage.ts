/**
 * Limits a run to one rebooting node if a storage driver may keep replicas on the nodes, and nothing
 * shows when they have caught up.
 */

import { overrideFor } from "../../config/checks.ts";
import { pluralize } from "../../util/strings.ts";
import { type Allowed, applyOverrides, type Finding, refusal, warning } from "../model/finding.ts";
import type { DriverUse } from "../observe/storage/drivers.ts";
import { runbook } from "../stop/catalog.ts";
import { edit, type Remedy } from "../stop/remedy.ts";

/**
 * Refuses the reboots of several nodes beside an unchecked driver, and warns of a single reboot.
 *
 * @param remedies - The ways on, besides the override.
 */
export function checkUncheckedDrivers(
  unchecked: readonly DriverUse[],
  nodeCount: number,
  allowed: Allowed,
  remedies: readonly Remedy[],
): Finding[] {
  const check = "unchecked-storage";
  const findings = unchecked.flatMap(({ driver, volumes }) => {
    if (nodeCount === 0 || allowed.allow.includes(overrideFor(check, driver))) return [];
    const fact =
      `nothing shows when the replicas of the storage driver ${driver} ` +
      `(${pluralize(volumes, "volume")}) have caught up`;
    if (nodeCount === 1) return warning(`${fact}. Check that before you reboot another node`);
    const message = `${nodeCount} nodes reboot, but ${fact}`;
    return refusal({ check, subject: driver }, message, ...remedies);
  });
  return applyOverrides(findings, allowed);
}

/** The advice for a command whose reboots wait for the user's health checks. */
export const addHealthCheck = edit(`Add a health check for that driver. See ${runbook.checks}.`);

/** How `pulumi up` can go on. */
export const waysToUpdate = [
  edit("Pause all but one of those nodes. Go on to the next once the replicas have caught up."),
  addHealthCheck,
];
