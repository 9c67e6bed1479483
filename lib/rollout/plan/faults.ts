import { faultsOf } from "../health/verification.ts";
import { type Condition, failing } from "../model/conditions.ts";
import type { NodeRef } from "../model/declared.ts";
import { pendingReadingOf } from "../model/node-state.ts";
import { nodeObjectOf } from "../observe/observe.ts";
import type { PlanInputs } from "../validation/inputs.ts";

/** Lists the observed conditions that show a node to be broken, or that fail its verification. */
export function observedFaultsOf(
  node: NodeRef,
  { observed, allow }: Pick<PlanInputs, "observed" | "allow">,
): Condition[] {
  const machine = observed.nodes.get(node.hostname);
  if (machine?.state !== "configured" || !machine.details) return [];
  const before = pendingReadingOf(nodeObjectOf(observed, node));
  return failing(faultsOf(machine.details.conditions, { before, active: machine.active, allow }));
}
