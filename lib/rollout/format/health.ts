/** Adds to a preview what is unhealthy now, and what that means for the rollout. */

import { abbreviate } from "../../util/strings.ts";
import type { ReadContext } from "../model/context.ts";
import type { Declared } from "../model/declared.ts";
import { aboutCluster, type Finding, type Plan } from "../model/plan.ts";
import { orUnknown, runbook } from "../model/wait.ts";
import type { Baseline } from "../observe/baseline.ts";
import { type ClusterHealth, readClusterHealth } from "../observe/cluster-health.ts";
import type { Condition } from "../model/conditions.ts";
import type { Observed } from "../observe/observe.ts";
import {
  baselineFor,
  describeChanged,
  describeFault,
  findRegressions,
  findWorkloadFaults,
  severitiesOf,
  worseThan,
} from "../health/regressions.ts";

/** It reads nothing for a plan without work. A failed request loses only the warnings. */
export async function addHealthWarnings<Run extends { plan: Plan; observed: Observed }>(
  context: ReadContext,
  { nodes }: Declared,
  run: Run,
): Promise<Run> {
  const {
    plan,
    observed: { api },
  } = run;
  if (api.state !== "ready" || !plan.needsComparison) return run;
  const peers = nodes.filter(({ paused }) => !paused);
  const health = await orUnknown(
    readClusterHealth(context, context.kubernetes(api.address), peers),
  );
  const warnings = health
    ? describeHealth(api.baseline, health, plan, context.overrides.acceptRegressions)
    : [];
  return { ...run, plan: { ...plan, healthWarnings: warnings } };
}

function describeHealth(
  stored: Baseline | undefined,
  health: ClusterHealth,
  { storageProblems }: Plan,
  accepted: readonly string[] | undefined,
): string[] {
  const baseline = baselineFor(stored, health);
  const regressions = findRegressions(baseline, health, accepted);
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
        "Until that clears, only a revert or a fix goes ahead.",
        describeChanged(baseline),
        `See ${runbook.regression}.`,
      ]
        .filter(Boolean)
        .join("\n"),
    earlier.length > 0 && `Already unhealthy, and so no regression: ${listOf(earlier)}.`,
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
