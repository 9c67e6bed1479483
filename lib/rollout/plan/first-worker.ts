/**
 * Lets a worker precede the control plane if none of the edited control plane nodes has room for a
 * test pod. Otherwise the edit would stay untested on the first of them, and stop at the second.
 */

import { effectiveChanges } from "../../machine-config/impact.ts";
import { isWithin } from "../../machine-config/lookup.ts";
import type { SettingName } from "../../machine-config/settings.ts";
import { type Declared, isControlPlane, type NodeSpec } from "../model/declared.ts";
import { type Action, exceeds, impactOf } from "../model/plan.ts";
import type { PlannedNode } from "./node.ts";
import type { PlanSources } from "./sources.ts";

/** The settings that a worker can use before the control plane has them, unlike a token or a CA. */
const ownSettings: readonly SettingName[] = [
  "kubelet",
  "kernelParameters",
  "registries",
  "time",
  "logging",
];

/**
 * Moves the actions of a worker that can test the run's edit to the front, if the control plane
 * cannot. It leaves a run with a repair, an upgrade or a reboot alone: a drain makes room.
 */
export function withTestingWorkerFirst(
  actions: readonly Action[],
  planned: readonly PlannedNode[],
  { observed, workFacts }: PlanSources,
): readonly Action[] {
  const isLive = (each: Action) => each.phase === "apply" && !exceeds(impactOf(each), "restart");
  const hasRoom = ({ node }: PlannedNode) => !workFacts?.fullNodes?.includes(node.hostname);
  const edited = planned.filter(({ tasks }) =>
    tasks.some(({ action }) => action.type === "config"),
  );
  const controlPlane = edited.filter(({ node }) => isControlPlane(node));
  if (controlPlane.length === 0 || controlPlane.some(hasRoom) || !actions.every(isLive))
    return actions;

  const isIndependent = ({ node }: PlannedNode) => {
    const machine = observed.nodes.get(node.hostname);
    return (
      machine?.state === "configured" &&
      effectiveChanges(machine.active, node.machineConfig).every(({ path }) =>
        ownSettings.some((name) => isWithin(path, name)),
      )
    );
  };
  const worker = edited.filter(hasRoom).find(isIndependent);
  const isOwn = ({ hostname }: Action) => hostname === worker?.node.hostname;
  return [...actions.filter(isOwn), ...actions.filter((action) => !isOwn(action))];
}

/** Returns the worker that `withTestingWorkerFirst` has moved, as a list with at most one node. */
export function firstWorkerIn({ nodes }: Declared, actions: readonly Action[]): NodeSpec[] {
  const [first, ...later] = actions
    .filter(({ phase }) => phase === "apply")
    .flatMap(({ hostname }) => nodes.filter((node) => node.hostname === hostname));
  return first && !isControlPlane(first) && later.some(isControlPlane) ? [first] : [];
}
