/** The progress with which `pulumi up` starts. */
import { hasOurCordon } from "../annotations.ts";
import type { Declared, NodeSpec } from "../declared.ts";
import { onlyFollowsUpgrade } from "../format.ts";
import { nodeObjectOf } from "../observe.ts";
import type { PlannedRun } from "../plan-run.ts";
import type { Plan } from "../plan-types.ts";
import { initialProgress, type Progress, type RunProgress } from "./state.ts";

/** Marks as pending whatever the plan has work for. */
export function plannedProgress(
  declared: Declared,
  { plan, observed }: PlannedRun,
): Pick<RunProgress, "nodes" | "cluster"> {
  return {
    nodes: declared.nodes.map((node) => ({
      hostname: node.hostname,
      cordoned: hasOurCordon(nodeObjectOf(observed, node)),
      ...plannedNodeProgress(node, plan),
    })),
    cluster: plan.kubernetesUpgrade
      ? { ...initialProgress("pending"), lastStep: "kubernetes" }
      : initialProgress("unchanged"),
  };
}

function plannedNodeProgress({ hostname, paused }: NodeSpec, plan: Plan): Progress {
  if (paused) return initialProgress("paused");

  const actions = plan.actions.filter(
    (action) => action.hostname === hostname && !onlyFollowsUpgrade(action, plan.actions),
  );
  const last = actions.at(-1);
  if (!last) {
    const isBlocked = plan.blocked.some(({ hostnames }) => hostnames.includes(hostname));
    return initialProgress(isBlocked ? "skipped" : "unchanged");
  }
  // The step that installs a node does not wait for it to join.
  const joinsLater = plan.needsReadinessCheck && actions.some(({ type }) => type === "install");
  return { ...initialProgress("pending"), lastStep: joinsLater ? "ready" : last.phase };
}
