/** Shows in the plan which changes a node misses because it is declared with `paused: true`. */

import { versionIn } from "../../machine-config/kubernetes-versions.ts";
import { isOlder } from "../../util/versions.ts";
import { isControlPlane, type NodeSpec } from "../model/declared.ts";
import { prevents, warning } from "../model/finding.ts";
import type { Action, PausedNode } from "../model/plan.ts";
import { reportedVersionsOf } from "../observe/kubernetes.ts";
import { nodeObjectOf, type Observed } from "../observe/observe.ts";
import { runningTalosVersion } from "../observe/running.ts";
import type { NodePlan } from "./node.ts";

/** Lists a paused node's pending actions, and what would prevent them once it is unpaused. */
export function describePaused(
  { node, tasks, findings }: NodePlan & { readonly node: NodeSpec },
  observed: Observed,
): PausedNode {
  const { hostname, talosVersion: to } = node;
  if (observed.nodes.get(hostname)?.state !== "unreachable") {
    // `missing` lists the actions that would run if the node were not paused.
    const missing = tasks.map(({ action }) => action);
    return { hostname, missing, notes: findings.filter(prevents) };
  }

  const from = runningTalosVersion(node, observed);
  const missing: Action[] =
    from && from !== to
      ? [
          {
            hostname,
            phase: isControlPlane(node) ? "upgrade" : "apply",
            type: "upgrade",
            from,
            to,
            ...(isOlder(to, from) && { isDowngrade: true }),
          },
        ]
      : [];
  const kubelet = reportedVersionsOf(nodeObjectOf(observed, node)).kubelet;
  const declared = versionIn(node.machineConfig, "kubelet");
  const notes =
    kubelet && declared && kubelet !== declared
      ? [`pending: kubelet ${kubelet.slice(1)} → ${declared.slice(1)}`]
      : [];
  return {
    hostname,
    missing,
    notes: [...notes, "unreachable, so its config is unknown"].map((message) => warning(message)),
  };
}
