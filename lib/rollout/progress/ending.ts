/**
 * The block that ends `pulumi up`. Pulumi prints a failed step's error before or after it, in no
 * fixed order, so the block says everything by itself: what happened, on which node, which nodes
 * have the change, and what to run next.
 */

import { describeChanged, formatRevert } from "../format/health.ts";
import { formatFinding } from "../format/plan.ts";
import type { Halt } from "../model/events.ts";
import { formatCordons, formatTable, isUntouched } from "./format.ts";
import { type Progress, type RunProgress, stateOf } from "./state.ts";

/** The step's own error lists more. */
const maxFaults = 5;

/** Pulumi indents the block by four columns. */
const maxColumns = 96;

/** Formats the ending of a `pulumi up` that has finished, failed or been interrupted. */
export function formatEnding(run: RunProgress, now: number): string[] {
  return [
    ...formatTable(run, now),
    ...[...formatBlocked(run), ...formatNextSteps(run)].flatMap(wrap),
  ];
}

/**
 * A blocked node is not repaired, and so may be why a step has failed. No run succeeds without the
 * user's decision anyway, so that comes first. The error of the `ready` step already says it.
 */
function formatBlocked(run: RunProgress): string[] {
  const { blocked = [], cluster } = run;
  if (blocked.length === 0 || stateOf(run) !== "failed" || cluster.failedStep === "ready")
    return [];
  return [
    ...blocked.map((finding) => `Blocked: ${formatFinding(finding)}`),
    "Decide that first, because it may be the cause of the following.",
  ];
}

function formatNextSteps(run: RunProgress): string[] {
  const all: readonly (Progress & { hostname?: string })[] = [...run.nodes, run.cluster];
  const failed = all.filter(({ error }) => error !== undefined);
  const halt = failed.find((each) => each.halt)?.halt;
  const errors = failed
    .filter((each) => !each.halt)
    .flatMap((each) => `Stopped${placeOf(each)}: ${each.error}`.split("\n"));
  const cordons = formatCordons(run);
  const revert = failed.find((each) => each.revert)?.revert;
  const goBack = revert ? formatRevert(revert) : [];

  if (halt)
    return [...errors, ...formatHalt(run, halt), ...cordons, ...formatWaysOut(run, halt, goBack)];
  if (revert) return [...errors, ...cordons, ...goBack];
  if (errors.length > 0)
    return [...errors, ...cordons, `To resume after that, run ${run.command} again.`];
  if (stateOf(run) === "finished") return cordons;

  const active = all.flatMap(({ hostname, activity }) =>
    activity ? `${activity.phase}${on(hostname)}` : [],
  );
  const changed = run.nodes.flatMap((node) => (node.changes.length > 0 ? node.hostname : []));
  return [
    ...(active.length > 0 ? [`Interrupted while ${active.join(", ")}. Nothing was undone.`] : []),
    ...(changed.length > 0 ? [`Changed in this run: ${changed.join(", ")}.`] : []),
    ...cordons,
    `To resume, run ${run.command} again.`,
  ];
}

const on = (hostname: string | undefined) => (hostname ? ` on ${hostname}` : "");

const placeOf = (progress: Progress & { hostname?: string }) =>
  progress.hostname && isUntouched(progress)
    ? ` before ${progress.hostname}`
    : on(progress.hostname);

/** Breaks a line between words. A command stays on one line, so that it can be copied. */
function wrap(line: string): string[] {
  const unbreakable = line.replace(/(PHOEBE_ALLOW=\S+ )?pulumi up/g, ({ length }) =>
    "_".repeat(length),
  );
  const end = unbreakable.lastIndexOf(" ", maxColumns);
  if (line.length <= maxColumns || end <= 2) return [line];
  return [line.slice(0, end), ...wrap(`  ${line.slice(end + 1)}`)];
}

function formatHalt({ nodes }: RunProgress, halt: Halt): string[] {
  const damaged = nodes.flatMap((node) => (node.isDamaged ? node.hostname : []));
  const hidden = halt.faults.length - maxFaults;
  return [
    `Halted: ${damaged.join(", ") || "the cluster"} became unhealthy during this rollout.`,
    ...halt.faults.slice(0, maxFaults).map((fault) => `- ${fault}`),
    ...(hidden > 0 ? [`- and ${hidden} more`] : []),
    describeChanged(halt),
  ];
}

/** The safest comes first. */
function formatWaysOut(
  { command }: RunProgress,
  { areStarting, allow, risksData }: Halt,
  goBack: readonly string[],
): string[] {
  const risk = risksData ? ", which can lose data" : "";
  return [
    ...(areStarting ? [`If those pods only need more time to start, run ${command} again.`] : []),
    ...goBack,
    ...(allow
      ? [`To go on anyway${risk}, or with an edit that fixes it, run:`, `  ${allow} pulumi up`]
      : []),
  ];
}
