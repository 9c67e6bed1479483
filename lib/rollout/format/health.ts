/** Turns conditions, and the record of a rollout, into text. */

import { allowSetting, isName, mayLast } from "../../config/allow.ts";
import { oneLine } from "../../util/lines.ts";
import { docLink } from "../../util/paths.ts";
import { truncate } from "../../util/redact.ts";
import { abbreviate } from "../../util/strings.ts";
import { nameOfFault, severitiesOf, worseThan } from "../health/faults.ts";
import type { ClusterHealth } from "../health/regressions.ts";
import { baselineFor, findRegressions, findWorkloadFaults } from "../health/regressions.ts";
import type { Baseline } from "../model/baseline.ts";
import { changeKinds } from "../model/baseline.ts";
import type { Condition } from "../model/conditions.ts";
import type { Halt, Revert } from "../model/events.ts";
import type { Stop } from "../model/plan.ts";
import { hideQuotedValues } from "../model/show-changes.ts";
import { runbook } from "../model/wait.ts";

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
  return `${message}: ${truncate(words, 500)}`;
}

/** Those of the listed faults that the user can allow by name. */
export const selectNamed = (faults: readonly Condition[]) =>
  faults.slice(0, maxListed).filter((each) => isName(nameOfFault(each)));

/** Whether allowing these faults can lose data. */
export const risksData = (faults: readonly Condition[]) =>
  faults.some(({ subject }) => subject.kind === "storage");

/**
 * Says how to go on despite these faults. Empty if none has a name.
 *
 * @param current - The names in `PHOEBE_ALLOW`.
 */
export function allowAdvice(faults: readonly Condition[], current: readonly string[]): string {
  const named = selectNamed(faults);
  const names = named.map(nameOfFault);
  if (names.length === 0) return "";
  const risk = risksData(named) ? ", which can lose data" : "";
  const notes = [
    named.some(({ subject }) => subject.kind === "workload" && subject.name !== "APIService") &&
      "The number is how many pods may be missing.",
    names.every(mayLast) && "To allow it in every rollout, use phoebe:allow instead.",
  ].filter(Boolean);
  const lasting = notes.length > 0 ? `\n${notes.join(" ")}` : "";
  return `To go on because this is intended or unrelated${risk}, set ${allowSetting(names, current)}${lasting}`;
}

/** Says how to undo a rollout. The last line is the command. */
export function formatRevert({ running, previous, allow, isPartial }: Revert): string[] {
  const versions = Object.entries(previous).map(([key, version]) => `${key} was ${version}`);
  const were = versions.length > 0 ? ` (${versions.join(", ")})` : "";
  // The name of a downgrade has the version that is left, which would otherwise look like a typo.
  const from = running.length > 0 ? ` from ${running.join(" and ")}` : "";
  const lead = isPartial
    ? [
        `phoebe does not go back a minor version: see ${docLink("guides/upgrade.md#go-back")}.`,
        `Repair it by hand, or undo any other edit${were}, and run:`,
      ]
    : [`To go back${from}, undo your edit${were}, and run:`];
  return [...lead, `  ${allow ? `${allow} ` : ""}pulumi up`];
}

const changeNames = {
  talos: "Talos",
  kubernetes: "Kubernetes",
  config: "the config",
  reboot: "a reboot",
} as const;

/** Says which nodes already have the rollout's changes. Empty if none has. */
export function describeChanged(
  { changes }: Pick<Halt, "changes">,
  lead = "Changed so far",
): string {
  const parts = changeKinds.flatMap((kind) => {
    const hostnames = changes.filter((each) => each.kind === kind).map(({ hostname }) => hostname);
    const list = [...new Set(hostnames)].join(", ");
    return list ? `${changeNames[kind]} on ${list}` : [];
  });
  return parts.length > 0 ? `${lead}: ${parts.join("; ")}.` : "";
}

/** A preview's warnings about what is unhealthy now, and what that means for the rollout. */
export function describeHealth(
  stored: Baseline | undefined,
  health: ClusterHealth,
  stops: readonly Stop[],
  allow: readonly string[] | undefined,
): string[] {
  const baseline = baselineFor(stored, health);
  const regressions = findRegressions(baseline, health, { allow });
  const earlier = worseThan(severitiesOf(regressions), [
    ...health.faults,
    ...findWorkloadFaults(health),
  ])
    // What reboots wait for has its own warning.
    .filter(({ subject }) => subject.kind !== "storage" || !stops.some((stop) => stop.isStorage));

  const messages = [
    stored !== undefined &&
      regressions.length === 0 &&
      `An earlier rollout is unfinished, and pulumi up continues it. ${describeChanged(baseline)}`.trim(),
    regressions.length > 0 &&
      [
        `An unfinished rollout is halted by: ${listOf(regressions)}.`,
        "Until that clears, only a revert or the repair of a broken node goes ahead.",
        describeChanged(baseline),
        `See ${runbook.regression}.`,
      ]
        .filter(Boolean)
        .join("\n"),
    earlier.length > 0 &&
      `These were unhealthy before this run, and are not blamed on it: ${listOf(earlier)}.`,
  ];
  return messages.filter((message) => message !== false);
}

const listOf = (faults: readonly Condition[]) =>
  abbreviate([...new Set(faults.map(describeFault))], "; ");
