/** Turns conditions, and the record of a rollout, into text. */

import { truncate } from "../../util/redact.ts";
import { abbreviate } from "../../util/strings.ts";
import { regressionName, severitiesOf, worseThan } from "../health/faults.ts";
import type { ClusterHealth } from "../health/regressions.ts";
import { baselineFor, findRegressions, findWorkloadFaults } from "../health/regressions.ts";
import type { Baseline } from "../model/baseline.ts";
import { changeKinds } from "../model/baseline.ts";
import type { Condition } from "../model/conditions.ts";
import type { Finding, Plan } from "../model/plan.ts";
import { aboutCluster } from "../model/plan.ts";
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
  const words = hideQuotedValues(error, configs).replace(/\s+/g, " ").trim();
  return `${message}: ${truncate(words, 500)}`;
}

/** A sentence with the setting that accepts these conditions, and those that are accepted now. */
export function acceptAdvice(regressions: readonly Condition[], accepted: readonly string[] = []) {
  const names = new Set([...accepted, ...regressions.slice(0, maxListed).map(regressionName)]);
  return `To go on because this is intended or unrelated, set PHOEBE_ACCEPT_REGRESSIONS=${[...names].join()}`;
}

const changeNames = {
  talos: "Talos",
  kubernetes: "Kubernetes",
  config: "the config",
  reboot: "a reboot",
} as const;

/** Says which nodes already have the rollout's changes. Empty if none has. */
export function describeChanged({ changes }: Baseline): string {
  const parts = changeKinds.flatMap((kind) => {
    const hostnames = changes.filter((each) => each.kind === kind).map(({ hostname }) => hostname);
    const list = [...new Set(hostnames)].join(", ");
    return list ? `${changeNames[kind]} on ${list}` : [];
  });
  return parts.length > 0 ? `Changed so far: ${parts.join("; ")}.` : "";
}

/** A preview's warnings about what is unhealthy now, and what that means for the rollout. */
export function describeHealth(
  stored: Baseline | undefined,
  health: ClusterHealth,
  { storageProblems }: Plan,
  accepted: readonly string[] | undefined,
): string[] {
  const baseline = baselineFor(stored, health);
  const regressions = findRegressions(baseline, health, { accepted });
  const earlier = worseThan(severitiesOf(regressions), [
    ...health.faults,
    ...findWorkloadFaults(health),
  ])
    // What reboots wait for has its own warning.
    .filter(({ subject }) => subject.kind !== "storage" || storageProblems.length === 0);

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
      `These were unhealthy before this run, and are no regression: ${listOf(earlier)}.`,
  ];
  return messages.filter((message) => message !== false);
}

const listOf = (faults: readonly Condition[]) =>
  abbreviate([...new Set(faults.map(describeFault))], "; ");

/** One warning for the regressions that the user accepts, so that the variable is not forgotten. */
export const describeAccepted = (accepted: readonly string[] = []): Finding[] =>
  accepted.length > 0
    ? [aboutCluster(`PHOEBE_ACCEPT_REGRESSIONS lets a rollout break ${accepted.join(", ")}`)]
    : [];
