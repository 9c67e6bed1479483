/**
 * Reads all nodes once more at the end of a run. A colleague's run or a manual patch may have undone
 * a node's change since its own step.
 */

import { describeAction, describeFinding } from "../format/plan.ts";
import { assertRestoreFinished } from "../gates/unfinished-restore.ts";
import { retryUnlessMet, unansweredBy } from "../model/conditions.ts";
import { type Context, overridesIn } from "../model/context.ts";
import type { NodeSpec } from "../model/declared.ts";
import { prevents } from "../model/finding.ts";
import type { Approval } from "../model/step.ts";
import { waitFor } from "../model/wait.ts";
import { observe } from "../observe/observe.ts";
import { planNode } from "../plan/node.ts";
import { StopError } from "../stop/error.ts";

/**
 * Checks that no node that is not paused needs a change. Only the nodes that the run has changed
 * have to answer, because a worker may be switched off on purpose.
 *
 * @throws {StopError} Says what each node needs. That may be the reboot that ends a restore.
 */
export async function assertAsDeclared(
  context: Context,
  declared: readonly NodeSpec[],
  { changedNodes }: Approval<"finish">,
): Promise<void> {
  const nodes = declared.filter(({ paused }) => !paused);
  const read = async () => {
    const observed = await observe(context, nodes);
    const unanswered = nodes.flatMap((node) => {
      const machine = observed.nodes.get(node.hostname);
      const isAbsent = machine?.state === "unreachable" && changedNodes.includes(node.hostname);
      return isAbsent ? unansweredBy(node, machine.reason) : [];
    });
    retryUnlessMet(unanswered);
    return observed;
  };
  const inputs = {
    observed: await waitFor(context, "the changed nodes", read, { code: "no-answer" }),
    // A run that has postponed an upgrade has failed before its last step.
    postponed: { talos: false, kubernetes: false },
    outdatedKubernetes: undefined,
    ...overridesIn(context),
  };
  await assertRestoreFinished(context, nodes, inputs.observed);

  const differences = nodes.flatMap((node) => {
    const { tasks, findings } = planNode(node, inputs);
    // Another run may be verifying a node that already has what is declared.
    const actions = tasks.map(({ action }) => action).filter(({ type }) => type !== "verify");
    const texts = [
      ...actions.map((action) => describeAction(action)),
      ...findings.filter(prevents).map(describeFinding),
    ];
    return texts.map((text) => ({ node, fact: `${node.hostname}: ${text}` }));
  });
  if (differences.length === 0) return;
  throw new StopError({
    code: "undone",
    nodes: [...new Set(differences.map(({ node }) => node))],
    facts: differences.map(({ fact }) => fact),
  });
}
