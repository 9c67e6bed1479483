/** The `repair` step: the repairs, reverts and fixes that precede all other changes of nodes. */

import { haltingOnDamage } from "../gates/baseline/store-halt.ts";
import type { Context } from "../model/context.ts";
import { trackNode } from "../model/events.ts";
import type { ApprovedStep } from "../model/step.ts";
import type { OtherRepairs } from "./change-target.ts";
import { installOnly, reconcileNode } from "./reconcile-node.ts";
import type { NodeStep } from "./replan-node.ts";
import { verifyUnchanged } from "./run-task.ts";

/**
 * Repairs the nodes one at a time, in the order of the plan. A node whose verdict is postponed
 * (halt/postpone.ts) is checked again after each repair that has passed, and has to pass after
 * the last repair.
 */
export async function repairNodes(
  context: Context,
  { approval, ...input }: Extract<ApprovedStep, { kind: "repair" }>,
): Promise<void> {
  if (!approval) return;
  const repairs = approval.limits.flatMap(({ hostname, impact }) => {
    const node = input.nodes.find((declared) => declared.hostname === hostname);
    const batch = { ...approval.batch, id: `${approval.batch.id}/${hostname}` };
    return node ? { ...input, node, impact, approval: { ...approval, batch } } : [];
  });
  const postponed = new Set<NodeStep>();
  /** Runs `work` with the node's own progress display, and halts the rollout if it does damage. */
  const track = <T>(repair: NodeStep, work: (tracked: Context) => Promise<T>) => {
    // `lastNode` is for work that changes a node, and a postponed node is only verified.
    const lastNode = postponed.has(repair) ? undefined : approval.lastNode;
    const scope = { peers: approval.peers, isRepair: true, lastNode };
    return trackNode(context, repair.node.hostname, (tracked) =>
      haltingOnDamage(tracked, scope, () => work(tracked)),
    );
  };

  // All reinstalls happen when the first is due. A reinstalled machine may boot an older Talos from
  // its disk, and its upgrade would be blocked while another node is in maintenance mode.
  const reinstalls = repairs.filter(({ impact }) => impact === "install");
  const installed = new Set<NodeStep>();
  const reinstallAll = async () => {
    for (const repair of reinstalls) {
      const hasInstalled = await track(repair, (tracked) => installOnly(tracked, repair));
      if (hasInstalled) installed.add(repair);
    }
  };

  const finish = (repair: NodeStep) => {
    postponed.delete(repair);
    context.report({ type: "finished", hostname: repair.node.hostname, step: "repair" });
  };
  /** Without `otherRepairs`, a verdict cannot be postponed again, so each node has to pass. */
  const verifyPostponed = async (otherRepairs?: OtherRepairs) => {
    for (const repair of postponed) {
      const step = { ...repair, otherRepairs };
      const verdict = await track(repair, (tracked) => verifyUnchanged(tracked, step, "again"));
      if (verdict === "passed") finish(repair);
    }
  };

  const precedesDowngrade = approval.kubernetesUpgrade?.isDowngrade === true;
  for (const [index, repair] of repairs.entries()) {
    if (repair === reinstalls[0]) await reinstallAll();
    // A repair without an impact, such as a mere verification, cannot fix another node's fault.
    const later = repairs.slice(index + 1).filter(({ impact }) => impact !== "none");
    const rebooted = repairs
      .slice(0, index)
      .filter(({ impact }) => impact === "reboot" || impact === "upgrade");
    const otherRepairs = {
      rebooted: rebooted.map(({ node }) => node),
      next: later.map(({ node }) => node.hostname),
      precedesDowngrade,
      postponed: [...postponed].map(({ node }) => node),
    };
    const outcome = await track(repair, (tracked) =>
      reconcileNode(tracked, { ...repair, otherRepairs }, installed.has(repair)),
    );
    if (outcome === "postponed") {
      postponed.add(repair);
      continue;
    }
    finish(repair);
    if (later.length > 0) await verifyPostponed(otherRepairs);
  }
  if (!precedesDowngrade) return verifyPostponed();
  // A node that the downgrade may cure is verified by its own step, after the downgrade.
  await verifyPostponed({ rebooted: [], next: [], postponed: [], precedesDowngrade });
  postponed.forEach(finish);
}
