/** Simulates `pulumi up`, and records the progress that its steps report. */

import { allowSetting } from "../../lib/config/overrides.ts";
import { applyStep } from "../../lib/rollout/apply.ts";
import { formatPlan } from "../../lib/rollout/format/plan.ts";
import type { ProgressEvent } from "../../lib/rollout/model/events.ts";
import { subjectOf } from "../../lib/rollout/model/step.ts";
import { formatEnding } from "../../lib/rollout/progress/ending.ts";
import { formatNodeStatus } from "../../lib/rollout/progress/format.ts";
import { plannedProgress } from "../../lib/rollout/progress/planned.ts";
import { applyEvent, type RunProgress, stateOf } from "../../lib/rollout/progress/state.ts";
import { applyEdit, stepsWithReleases } from "./model/releases.ts";
import { planRun } from "./plan-run.ts";
import type { Simulation } from "./simulation.ts";

/** Simulates `pulumi up`, and returns its plan, the progress after each event, and its summary. */
export async function recordUp(sim: Simulation, allow: readonly string[] = []) {
  const declared = sim.stack.declare();
  const command = `${allow.length > 0 ? `${allowSetting(allow)} ` : ""}pulumi up`;
  const planLines: string[] = [];
  /** The progress at the start and after each event, with its virtual time. */
  const history: (RunProgress & { readonly at: number })[] = [];
  /** Each status that a waiting or awaited node has shown. */
  const waits = new Set<string>();
  const latest = () => history.at(-1) as RunProgress;

  const { remedies, stops, seconds } = await sim.command(
    async (context) => {
      const planned = await planRun(context, declared, "up");
      planLines.push(...formatPlan(planned.plan));
      const startedAt = context.clock.now();
      const id = `run-${startedAt}`;
      const start = { id, command, operator: "ada", startedAt, at: startedAt };
      history.push({ ...start, ...plannedProgress(declared, planned) });
      const report = (event: ProgressEvent) => {
        context.report(event);
        const at = context.clock.now();
        history.push({ ...applyEvent(latest(), { ...event, at }), at });
        for (const node of latest().nodes) {
          const status = formatNodeStatus(latest(), node, at);
          if (status !== node.activity?.phase) waits.add(`${node.hostname}  ${status}`);
        }
      };
      const { releases } = sim.stack;
      for (const { input, approval } of stepsWithReleases(planned, releases, id)) {
        const release = releases.find(({ name }) => name === subjectOf(input));
        await applyEdit({ ...context, report }, planned, release);
        if (approval) await applyStep({ ...context, report }, input, approval, undefined);
      }
    },
    { allow },
  );
  return {
    command,
    planLines,
    history,
    state: stateOf(latest()),
    waits,
    summary: formatEnding(latest(), sim.cluster.scheduler.now).join("\n"),
    remedies,
    stops,
    seconds,
  };
}
