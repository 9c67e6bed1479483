/**
 * The `skip/` names of `PHOEBE_ALLOW`. Each names one gate and one node, and ends by itself, because
 * a variable may stay exported long after the problem that it was set for.
 *
 *   skip/drain/w1           While w1 needs a repair, or is being removed or restored.
 *   skip/drain/w1@3f2a9c    While w1 is in that state: until it reboots or gets another config.
 *   skip/drain/w1@always    Only in a lab, where storage and the user's checks are never healthy.
 *
 * Nothing records that a skip was used, because skips must work without the Kubernetes API.
 */
import { createHash } from "node:crypto";
import { skippableGates } from "../../config/allow.ts";
import { allowForRun } from "../stop/allow-steps.ts";
import type { Gate } from "./gate-table.ts";

/** A `skip/` name, in its parts. */
export interface Skip {
  readonly name: string;
  readonly gate: Gate;
  readonly hostname: string;
  readonly stateId?: string;
}

/** What decides which skips cover a change to a node. */
export interface SkipScope {
  readonly hostname: string;
  /** Whether the node is unhealthy, or the change removes or restores it. */
  readonly isRepair: boolean;
  /** From `stateIdOf`, as the node was when the change was planned. */
  readonly stateId?: string;
}

/** The scope for a node that is being removed, reset or restored, or whose repair is verified. */
export const repairScopeOf = ({ hostname }: { readonly hostname: string }): SkipScope => ({
  hostname,
  isRepair: true,
});

/** A short ID that changes with a node's config and with each boot. It reveals neither. */
export const stateIdOf = (activeConfig: string, bootId = "") =>
  createHash("sha256").update(`${bootId}\n${activeConfig}`).digest("hex").slice(0, 6);

/** Whether a `skip/` name can leave out this gate. */
export const isSkippable = (gate: string | undefined): gate is Gate =>
  skippableGates.some((each) => each === gate);

/** The skips among the allowed names. */
export const skipsIn = (allow: readonly string[]): Skip[] =>
  allow.flatMap((name) => {
    const [kind, gate, hostname = "", stateId] = name.split(/[/@]/);
    return kind === "skip" && isSkippable(gate) ? { name, gate, hostname, stateId } : [];
  });

/** Whether a skip applies to a change. */
export const covers = ({ hostname, stateId }: Skip, scope: SkipScope) =>
  hostname === scope.hostname &&
  (stateId ? [scope.stateId, "always"].includes(stateId) : scope.isRepair);

/** The gates that are skipped for a change. */
export const skippedGates = (allow: readonly string[], scope: SkipScope): Gate[] =>
  skipsIn(allow).flatMap((skip) => (covers(skip, scope) ? skip.gate : []));

/** The name that skips a gate for a change. */
export const skipFor = (gate: Gate, { hostname, isRepair, stateId }: SkipScope) =>
  `skip/${gate}/${hostname}${isRepair ? "" : `@${stateId}`}`;

/** The step that also skips these gates for a change. It drops the node's skips that have ended. */
export function skipSteps(allow: readonly string[], scope: SkipScope, gates: readonly Gate[]) {
  const ended = skipsIn(allow).filter(
    (skip) => skip.hostname === scope.hostname && !covers(skip, scope),
  );
  const kept = allow.filter((name) => !ended.some((skip) => skip.name === name));
  return allowForRun(
    gates.map((gate) => skipFor(gate, scope)),
    kept,
  );
}
