/**
 * Keeps track of the settings that a config change leaves in effect (machine-config/leftovers.ts).
 * After a rollback, or Talos's revert of try mode, no config shows them any more. So they are stored
 * in the node's record, from which the next run plans a reboot.
 */

import {
  describeLeftovers,
  findLeftovers,
  type Leftover,
  stillLeft,
} from "../../machine-config/leftovers.ts";
import { commandLine } from "../../util/command-line.ts";
import type { Context } from "../model/context.ts";
import { recordLeftovers } from "../model/node-state.ts";
import { orUnknown } from "../model/wait.ts";
import { StopError } from "../stop/error.ts";
import { edit } from "../stop/remedy.ts";
import { withRemedies } from "../stop/stop.ts";
import { hasApi } from "./change-target.ts";
import { type Attempt, tryTransition, writeTransition } from "./pending-change.ts";
import { VerificationError } from "./verify.ts";

/** Lists what was left before a change, and what the change removes and adds. */
function leftoversIn({ target, change, earlierLeftovers: earlier = [] }: Attempt) {
  if (change.type !== "config") return undefined;
  const [{ active }, { config }] = [target.observedNode, change];
  const [removed, added] = [findLeftovers(active, config), findLeftovers(config, active)];
  const all = [...earlier, ...removed, ...added];
  const remaining = [...stillLeft(earlier, active, config), ...removed];
  return all.length > 0 ? { earlier, removed, added, all, remaining } : undefined;
}

const storing = ({ target }: Attempt, leftovers: readonly Leftover[]) =>
  recordLeftovers(target.observedNode.details?.bootId, leftovers);

/**
 * @param which - `all` before a change, because a killed run may leave the node with either config.
 *   `remaining` once the change has passed verification.
 */
export async function storeLeftovers(
  context: Context,
  attempt: Attempt,
  which: "all" | "remaining",
): Promise<void> {
  const { node, situation } = attempt.target;
  const leftovers = leftoversIn(attempt)?.[which];
  if (leftovers && hasApi(situation))
    await writeTransition(context, node, storing(attempt, leftovers));
}

/**
 * Stores what a failed change has left.
 *
 * @param outcome - The error that says what has become of the node since `failure`.
 * @returns `outcome`, with what the previous config cannot undo.
 */
export async function reportLeftovers(
  context: Context,
  attempt: Attempt,
  failure: unknown,
  outcome: unknown,
): Promise<unknown> {
  const { node, observedNode, situation } = attempt.target;
  const found = leftoversIn(attempt);
  if (!found || !attempt.before) return outcome;
  const wasTried = failure instanceof StopError && failure.stop.code === "config-reverted";
  // A kernel module that could not be loaded leaves nothing.
  const faults = failure instanceof VerificationError ? failure.faults : [];
  const tookEffect = ({ key }: Leftover) =>
    !faults.some(({ subject, status }) => subject.part === key && status === "False");
  const added = attempt.hasBegun || wasTried ? found.added.filter(tookEffect) : [];
  const left = [...found.earlier, ...found.removed, ...added];
  if (hasApi(situation)) await tryTransition(context, node, storing(attempt, left));

  if (added.length === 0 || !(outcome instanceof StopError)) return outcome;
  const bootId = await orUnknown(context.talos.bootId(node.address));
  if (bootId && bootId !== observedNode.details?.bootId) return outcome;
  const { stop } = outcome;
  const fact = `even with its previous config, it keeps the new ${describeLeftovers(added)} until it reboots`;
  const how = !bootId
    ? "restart the machine by hand if it stays unreachable"
    : hasApi(situation)
      ? `undo the edit and run ${commandLine("up")}, which reboots the node`
      : `undo the edit, run ${commandLine("up")}, and then ${commandLine("reboot")} ${node.hostname}`;
  const advice = edit(`To get rid of what ${node.hostname} keeps, ${how}.`);
  return new StopError({ ...withRemedies(stop, [advice]), facts: [...(stop.facts ?? []), fact] });
}
