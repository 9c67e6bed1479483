/** Formats the live rows of `phoebe up`, and of the other commands that change nodes. */

import { oneLine } from "../../util/lines.ts";
import type { Wait } from "../model/events.ts";
import {
  alignColumns,
  formatCount,
  formatDuration,
  formatOutcome,
  minutesUntil,
} from "./format.ts";
import {
  countNodes,
  nameIn,
  type Progress,
  partsOf,
  type RunProgress,
  secondsSpent,
  waitOf,
} from "./state.ts";

/** With more rows, only those with work under way are shown, so that they fit on the screen. */
const maxRows = 12;

/** The width of the longest status. A fixed width keeps the times from moving. */
const statusWidth = "bootstrapping".length;

/** A wait's time limit is left out until then, because it would be taken for an estimate. */
const showLimitAfterSeconds = 60;

/**
 * Formats the overall progress, and a row for each node and release that has work. Below a row that
 * waits, it says why. The lines are not wrapped.
 *
 * @param now - Seconds since the Unix epoch.
 */
export function formatRows(progress: RunProgress, now: number): string[] {
  const releases = progress.releases?.map((each) =>
    each.isExpected && each.outcome === "unchanged"
      ? { ...each, outcome: "pending" as const }
      : each,
  );
  const run = { ...progress, releases };
  const isActive = (part: Progress) => Boolean(part.activity ?? waitOf(part));
  const planned = partsOf(run).filter((part) => isActive(part) || part.outcome !== "unchanged");
  const shown = planned.length > maxRows ? planned.filter(isActive) : planned;
  const nameWidth = Math.max(...[...planned, run.cluster].map((part) => nameOf(part).length));
  const rows = alignColumns(
    shown.map((part) => {
      const seconds = secondsSpent(part, now);
      return [
        `  ${nameOf(part).padEnd(nameWidth)}`,
        formatStatus(part).padEnd(statusWidth),
        seconds > 0 ? formatDuration(seconds) : "",
      ];
    }),
  );

  const hasCount = countNodes([...run.nodes, ...(run.releases ?? [])]).total > 0;
  const elapsed = formatDuration(now - run.startedAt);
  return [
    `Running for ${elapsed}${hasCount ? `: ${formatCount(run)}` : ""}`,
    ...shown.flatMap((part, index) => [rows[index] as string, ...explainWait(part, now)]),
    ...(run.latestLine ? [`Now: ${oneLine(run.latestLine)}`] : []),
  ];
}

const nameOf = (part: ReturnType<typeof partsOf>[number]) => nameIn(part) ?? "cluster";

function formatStatus(part: Progress): string {
  const { activity, outcome, changes, installingSince, isDamaged } = part;
  if (activity) return activity.phase;
  if (waitOf(part)) return "checking";
  if (isDamaged || outcome !== "pending") return formatOutcome(part);
  if (installingSince !== undefined) return "joining";
  return changes.length > 0 ? "in progress" : "pending";
}

function explainWait(part: Progress, now: number): string[] {
  const wait = waitOf(part);
  if (!wait) return [];
  const isLong = now - (part.waitingSince ?? now) >= showLimitAfterSeconds;
  return [
    `waiting for ${wait.condition}: ${wait.plainReason ?? wait.reason}`,
    ...(isLong ? describeLimit(wait, now) : []),
    ...(wait.notice ? [wait.notice.advice] : []),
  ].map((line) => `    ${oneLine(line)}`);
}

const describeLimit = ({ endsAt }: Wait, now: number) =>
  endsAt === undefined
    ? []
    : [`if nothing changes, phoebe stops waiting in ${minutesUntil(endsAt, now)}m`];
