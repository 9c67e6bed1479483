/** `phoebe status`: the health of each node, and the plan. It changes nothing. */
import { styleText } from "node:util";
import type { OpenedStack } from "../config/load.ts";
import { forgottenApps } from "../rollout/apps/forgotten.ts";
import type { SnapshotStore } from "../rollout/context.ts";
import { formatFinding, formatPlan } from "../rollout/format.ts";
import { connectStack, planStack } from "../rollout/plan-stack.ts";
import { type ClusterStatus, type NodeStatus, readStatus } from "../rollout/status.ts";
import { openSelectedStack } from "./stack.ts";

interface StackStatus extends ClusterStatus {
  readonly clusterName: string;
  /** Commands that remove the apps that are no longer declared. */
  readonly appRemovals: readonly string[];
  readonly snapshot: ReturnType<SnapshotStore["newest"]>;
}

const exitCodes = { "as declared": 0, different: 2, unknown: 3 };

export async function status({
  stack: name,
  json,
}: {
  stack?: string;
  json?: boolean;
}): Promise<number> {
  const status = await readStackStatus(await openSelectedStack(name));
  console.log(json ? JSON.stringify(status, undefined, 2) : formatStatus(status).join("\n"));
  return exitCodes[status.verdict];
}

async function readStackStatus(stack: OpenedStack): Promise<StackStatus> {
  const [context, planned] = await Promise.all([connectStack(stack), planStack(stack, "preview")]);
  const { api } = planned.observed;
  const [status, appRemovals] = await Promise.all([
    readStatus(context, planned.declared, planned),
    api.state === "ready" ? forgottenApps(context.kubernetes(api.address), stack) : [],
  ]);
  let { verdict } = status;
  if (verdict === "as declared" && appRemovals.length > 0) verdict = "different";
  if (api.state === "ready" && planned.apps.releases.size < stack.releases.length)
    verdict = "unknown";
  return {
    clusterName: stack.clusterName,
    ...status,
    verdict,
    appRemovals,
    snapshot: context.snapshots.newest(),
  };
}

function formatStatus({ nodes, problems, plan, appRemovals, snapshot }: StackStatus): string[] {
  return [
    ...formatTable(nodes),
    "",
    ...nodes.flatMap((node) => node.problems.map((problem) => `${node.hostname}: ${problem}`)),
    ...problems,
    ...appRemovals.map(
      (removal) =>
        `An app that is no longer declared keeps running. To remove it with any data it holds: ${removal}`,
    ),
    ...(plan.refusals.length > 0
      ? plan.refusals.map((refusal) => `Refused: ${formatFinding(refusal)}`)
      : formatPlan(plan)),
    snapshot
      ? `Last etcd snapshot: ${formatAge(snapshot.ageSeconds)} (${snapshot.path})`
      : "There is no etcd snapshot. To take one: phoebe backup",
  ];
}

function formatTable(nodes: readonly NodeStatus[]): string[] {
  const heading = ["NODE", "TALOS", "CONFIG", "ETCD", "KUBELET", "STATUS"];
  const rows = nodes.map((node) =>
    [
      node.hostname,
      node.talosVersion ?? node.state,
      node.config,
      node.etcd,
      node.kubeletVersion,
      node.kubernetes,
    ].map((cell) => cell ?? "-"),
  );
  const widths = heading.map((title, column) =>
    Math.max(title.length, ...rows.map((row) => row[column]?.length ?? 0)),
  );
  const align = (row: readonly string[]) =>
    row
      .map((cell, column) => cell.padEnd(widths[column] ?? 0))
      .join("  ")
      .trimEnd();
  return [
    align(heading),
    ...rows.map((row, index) => styleText(colorOf(nodes[index] as NodeStatus), align(row))),
  ];
}

function colorOf({ state, config, kubernetes, problems }: NodeStatus) {
  if (state !== "configured" || kubernetes === "unknown") return "red";
  return config === "same" && problems.length === 0 ? "green" : "yellow";
}

function formatAge(seconds: number): string {
  const [unit, length] =
    seconds < 7200
      ? (["minute", 60] as const)
      : seconds < 172_800
        ? (["hour", 3600] as const)
        : (["day", 86_400] as const);
  return new Intl.RelativeTimeFormat("en").format(-Math.round(seconds / length), unit);
}
