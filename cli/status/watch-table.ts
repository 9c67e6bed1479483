/** The table of `phoebe status --watch`. */

import type { NodeOverview } from "../../lib/operations/status.ts";
import type { Wait } from "../../lib/rollout/model/events.ts";
import { alignColumns, formatDuration } from "../../lib/rollout/progress/format.ts";
import type { RolloutStatus } from "../../lib/rollout/progress/published.ts";
import { truncate } from "../../lib/util/redact.ts";
import { formatNodeState, formatRollout, formatTalos } from "./format.ts";
import type { RolloutSettings } from "./read.ts";

/** One state of the table, and one line of `phoebe status --watch --json`. */
export interface WatchFrame {
  readonly clusterName: string;
  readonly nodes: readonly (NodeOverview & RolloutSettings)[];
  readonly rollout: RolloutStatus | undefined;
  /** If false, `rollout` is the last report that could be read. */
  readonly isApiAvailable: boolean;
}

type Progress = RolloutStatus["cluster"];

/** Formats a frame as header lines, table rows, and lines that explain why nodes are waiting. */
export function formatFrame(frame: WatchFrame) {
  const { clusterName, rollout, isApiAvailable } = frame;
  const rows = rowsOf(frame);
  const waitOf = (progress?: Progress) =>
    rollout?.state === "running" ? progress?.activity?.waitingFor : undefined;

  const [heading = "", ...lines] = alignColumns([
    ["NODE", "TALOS", "KUBELET", "STATUS", "PHASE", "ELAPSED", "WAITING FOR"],
    ...rows.map(({ cells, progress }) => [
      ...cells,
      ...progressCells(rollout, progress),
      waitOf(progress)?.condition ?? "-",
    ]),
  ]);
  return {
    header: [
      `Cluster ${clusterName}`,
      isApiAvailable
        ? formatRun(rollout)
        : "The Kubernetes API is unavailable, so progress is unknown.",
      "",
      heading,
    ],
    rows: lines.map((text, index) => ({
      text,
      isActive: Boolean(rows[index]?.progress?.activity),
    })),
    reasons: rows.flatMap(({ cells: [name], progress }) => formatWait(name, waitOf(progress))),
  };
}

const formatRun = (rollout: RolloutStatus | undefined) =>
  rollout ? formatRollout(rollout) : "No rollout has been reported.";

const formatWait = (name: string | undefined, wait: Wait | undefined) =>
  wait ? [`${name} is waiting for ${wait.condition}: ${wait.reason}`] : [];

function rowsOf({ nodes, rollout }: WatchFrame): { cells: string[]; progress?: Progress }[] {
  const reported = new Map(rollout?.nodes.map((node) => [node.hostname, node]));
  // The rollout may report nodes that this stack file lacks: a node that is being removed, or one
  // that is declared only on the computer that runs the rollout.
  const extraRows: [string, Progress][] = [...reported].filter(([name]) =>
    nodes.every(({ hostname }) => hostname !== name),
  );
  if (rollout?.cluster.activity || rollout?.cluster.outcome === "failed")
    extraRows.push(["(cluster)", rollout.cluster]);

  return [
    ...nodes.map((node) => ({
      cells: [node.hostname, formatTalos(node), node.kubeletVersion ?? "-", formatNodeState(node)],
      progress: reported.get(node.hostname),
    })),
    ...extraRows.map(([name, progress]) => ({ cells: [name, "-", "-", "-"], progress })),
  ];
}

/** Returns the PHASE and ELAPSED cells. ELAPSED is the time that the run has spent on the node. */
function progressCells(rollout?: RolloutStatus, progress?: Progress): string[] {
  if (!rollout || !progress) return ["-", "-"];
  const { activity, outcome, seconds } = progress;
  if (!activity) return [outcome, seconds > 0 ? formatDuration(seconds) : "-"];
  if (rollout.state === "stale") return ["unknown", "-"];

  const now = rollout.updatedAt + rollout.ageSeconds;
  return [activity.phase, formatDuration(seconds + now - activity.since)];
}

/** Fits a frame on a screen. If not all nodes fit, the active ones come first. */
export function formatScreen(frame: WatchFrame, columns: number, height: number): string[] {
  const { header, rows, reasons } = formatFrame(frame);
  const wrapPattern = new RegExp(`.{1,${columns}}(?= |$)|.{${columns}}`, "g");
  const footer = ["", ...reasons.flatMap((line) => line.match(wrapPattern) ?? [])].slice(
    0,
    height / 3,
  );

  const availableRows = Math.max(2, height - header.length - footer.length);
  const activeFirst = rows.toSorted((a, b) => Number(b.isActive) - Number(a.isActive));
  const shown =
    rows.length <= availableRows
      ? rows
      : [
          ...activeFirst.slice(0, availableRows - 1),
          { text: `… and ${rows.length - availableRows + 1} more` },
        ];
  return [...header, ...shown.map(({ text }) => text), ...footer].map((line) =>
    truncate(line, columns),
  );
}
