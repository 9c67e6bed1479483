/** The text of `phoebe status`. */
import { styleText } from "node:util";
import { formatFinding, formatPlan } from "../../lib/rollout/plan/format.ts";
import { alignColumns, formatCount, formatDuration } from "../../lib/rollout/progress/format.ts";
import type { RolloutStatus } from "../../lib/rollout/progress/published.ts";
import type { RolloutSettings, StackStatus } from "./read.ts";

type Node = StackStatus["nodes"][number];

/** The table of nodes, followed by problems, the plan, the rollout and the last snapshot. */
export function formatStatus(status: StackStatus): string[] {
  const { nodes, problems, plan, appRemovals, snapshot, rollout, verdict } = status;
  const showsRollout = rollout?.state === "running" || verdict !== "as declared";
  return [
    ...formatTable(nodes),
    "",
    ...(rollout && showsRollout ? [formatRollout(rollout)] : []),
    ...nodes.flatMap((node) => node.problems.map((problem) => `${node.hostname}: ${problem}`)),
    ...problems,
    ...appRemovals.map(
      (removal) =>
        "An app that is no longer declared keeps running. " +
        `To remove it with any data it holds: ${removal}`,
    ),
    ...status.possibleAppRemovals.map(
      (removal) =>
        "Pulumi installed a release that no app declares. Unless your program declares it, " +
        `remove it with any data it holds: ${removal}`,
    ),
    ...(plan.refusals.length > 0
      ? plan.refusals.map((refusal) => `Refused: ${formatFinding(refusal)}`)
      : formatPlan(plan)),
    snapshot
      ? `Last etcd snapshot: ${formatAge(snapshot.ageSeconds)} (${snapshot.path})`
      : "There is no etcd snapshot. To take one: phoebe backup",
  ];
}

/** For example `pulumi up by ada@laptop: 3 of 7 nodes done, running for 12m05s`. */
export function formatRollout(rollout: RolloutStatus): string {
  const { command, operator, nodes, state, startedAt, updatedAt, ageSeconds } = rollout;
  const endings = {
    running: `running for ${formatDuration(updatedAt + ageSeconds - startedAt)}`,
    stale: `no report for ${formatDuration(ageSeconds)}: it may have been interrupted`,
    finished: `finished ${formatAge(ageSeconds)}`,
    failed: `failed ${formatAge(ageSeconds)}`,
  };
  return `${command} by ${operator}: ${formatCount(nodes)}, ${endings[state]}`;
}

/** For example `Ready, canary`. */
export function formatNodeState(node: RolloutSettings & Pick<Node, "kubernetes">): string {
  const parts = [node.kubernetes, node.paused && "paused", node.canary && "canary"];
  return parts.filter(Boolean).join(", ");
}

/** For example `v1.14.1`, or `v1.14.1 → v1.14.2` while the node lacks its declared version. */
export function formatTalos(node: RolloutSettings & Pick<Node, "state" | "talosVersion">): string {
  const { talosVersion: running, declaredTalosVersion: declared } = node;
  if (!running) return node.state;
  return running === declared ? running : `${running} → ${declared}`;
}

function formatTable(nodes: readonly Node[]): string[] {
  const [heading = "", ...rows] = alignColumns([
    ["NODE", "TALOS", "CONFIG", "ETCD", "KUBELET", "STATUS"],
    ...nodes.map((node) => [
      node.hostname,
      formatTalos(node),
      node.config ?? "-",
      node.etcd ?? "-",
      node.kubeletVersion ?? "-",
      formatNodeState(node),
    ]),
  ]);
  return [heading, ...nodes.map((node, index) => styleText(colorOf(node), rows[index] ?? ""))];
}

function colorOf({ state, config, kubernetes, problems, paused }: Node) {
  if (paused) return "dim";
  if (state !== "configured" || ["unknown", "no API"].includes(kubernetes)) return "red";
  return config === "same" && problems.length === 0 ? "green" : "yellow";
}

function formatAge(seconds: number): string {
  const relative = new Intl.RelativeTimeFormat("en");
  if (seconds < 2 * 3600) return relative.format(-Math.round(seconds / 60), "minute");
  if (seconds < 2 * 86_400) return relative.format(-Math.round(seconds / 3600), "hour");
  return relative.format(-Math.round(seconds / 86_400), "day");
}
