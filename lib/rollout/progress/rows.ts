/** Formats the live rows of `phoebe up`, and of the other commands that change nodes. */

import { oneLine } from "../../util/lines.ts";
import { plainStyle, type Role } from "../../util/style.ts";
import type { ComponentUpgrade, Wait } from "../model/events.ts";
import type { WorkSubject } from "../model/step.ts";
import {
  alignColumns,
  formatCount,
  formatDuration,
  formatOutcome,
  minutesUntil,
  outcomeRoles,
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
export function formatRows(progress: RunProgress, now: number, style = plainStyle): string[] {
  const releases = progress.releases?.map((each) =>
    each.isExpected && each.outcome === "unchanged"
      ? { ...each, outcome: "pending" as const }
      : each,
  );
  const run = withWaitAtItsCause({ ...progress, releases });
  const components = run.cluster.activity?.components ?? [];
  const isActive = (part: Part) =>
    Boolean(part.activity ?? waitOf(part) ?? componentStatusOf(part, components));
  const planned = partsOf(run).filter((part) => isActive(part) || part.outcome !== "unchanged");
  const shown = planned.length > maxRows ? planned.filter(isActive) : planned;
  const nameWidth = Math.max(...[...planned, run.cluster].map((part) => nameOf(part).length));
  const rows = alignColumns(
    shown.map((part) => {
      const seconds = secondsSpent(part, now);
      const [role, status, details = ""] = componentStatusOf(part, components) ?? statusOf(part);
      return [
        `  ${nameOf(part).padEnd(nameWidth)}`,
        style[role](status) + "".padEnd(statusWidth - status.length),
        seconds > 0 ? formatDuration(seconds) : "",
        details,
      ];
    }),
  );

  const hasCount = countNodes([...run.nodes, ...(run.releases ?? [])]).total > 0;
  const elapsed = formatDuration(now - run.startedAt);
  // During a Kubernetes upgrade, the logged lines are talosctl's, which the rows already explain.
  const latestLine = components.length === 0 && run.latestLine;
  return [
    style.strong(`Running for ${elapsed}${hasCount ? `: ${formatCount(run)}` : ""}`),
    ...shown.flatMap((part, index) => [rows[index] as string, ...explainWait(part, now)]),
    ...(latestLine ? [...style.gap, style.faint(`Now: ${oneLine(latestLine)}`)] : []),
  ];
}

type Part = Progress & WorkSubject & { readonly isDegraded?: boolean };
type Status = readonly [role: Role, word: string, details?: string];

const nameOf = (part: Part) => nameIn(part) ?? "cluster";

/**
 * Moves a wait for the cluster's health to the node that has the problem, which then does not count
 * as done. The step that waits is the next node's or the cluster's, and has not begun its own work.
 */
function withWaitAtItsCause(run: RunProgress): RunProgress {
  const waiting = partsOf(run).filter((part) => waitOf(part)?.degraded?.length);
  const hostnames = waiting.flatMap((part) => waitOf(part)?.degraded ?? []);
  const degraded: Part[] = run.nodes.filter(
    (node) => hostnames.includes(node.hostname) && (!node.activity || waiting.includes(node)),
  );
  const cause =
    degraded.findLast((node) => node.changes.length > 0 || node.wasUpgraded) ?? degraded[0];
  const [first] = waiting;
  if (!first || !cause) return run;

  const move = <T extends Part>(part: T): T => {
    if (degraded.includes(part)) {
      const idleWait = part === cause ? waitOf(first) : undefined;
      const outcome = part.outcome === "done" ? "pending" : part.outcome;
      const { waitingSince } = first;
      return { ...part, activity: undefined, isDegraded: true, outcome, idleWait, waitingSince };
    }
    return waiting.includes(part) ? { ...part, activity: undefined, idleWait: undefined } : part;
  };
  return {
    ...run,
    nodes: run.nodes.map(move),
    releases: run.releases?.map(move),
    cluster: move(run.cluster),
  };
}

/** Returns a row's status during a Kubernetes upgrade. Undefined until the upgrade reaches the row. */
function componentStatusOf(
  part: Part,
  components: readonly ComponentUpgrade[],
): Status | undefined {
  const own = components.findLast(({ hostname }) => hostname === nameIn(part));
  if (!own || part.isDamaged) return undefined;
  const isCurrent = own === components.at(-1);
  if (!own.hostname) return ["busy", "upgrading", `Kubernetes${isCurrent ? `: ${own.name}` : ""}`];
  return isCurrent ? ["busy", "upgrading", own.name] : ["faint", "in progress", `${own.name} done`];
}

function statusOf(part: Part): Status {
  const { activity, outcome, changes, installingSince, isDamaged, isDegraded } = part;
  if (activity) return ["busy", activity.phase];
  if (isDegraded) return ["warning", "degraded"];
  if (waitOf(part)) return ["busy", "checking"];
  if (isDamaged || outcome !== "pending")
    return [outcomeRoles[formatOutcome(part)], formatOutcome(part)];
  if (installingSince !== undefined) return ["busy", "joining"];
  return ["faint", changes.length > 0 || part.hasNewComponents ? "in progress" : "pending"];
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
