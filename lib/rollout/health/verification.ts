/**
 * Decides whether a node passes verification: it must be no worse than in the reading from before
 * its change. actions/verify.ts does the reading and the waiting.
 */

import type { Condition, KnownFault } from "../model/conditions.ts";
import { isEssential, unmet } from "../model/conditions.ts";
import type { NodeRef } from "../model/declared.ts";
import { isControlPlane } from "../model/declared.ts";
import type { NodeReading } from "../model/reading.ts";
import { stateIdOf } from "../model/skips.ts";
import { severitiesOf, withoutAllowed, worseThan } from "./faults.ts";

/**
 * Which of the reading's faults may remain.
 *
 * - `all`: the change could not have repaired or worsened a service.
 * - `worker`: a worker may stay broken, but not in a crash loop, and not without an answer.
 * - `inessential`: the node has to work.
 */
export type EarlierFaults = "all" | "worker" | "inessential";

/**
 * An essential fault can hide a new one. So a node must work after a reboot, and a control plane
 * node, on which the whole cluster depends, after any edit that may have affected a service.
 */
export function selectEarlierFaults(
  node: Pick<NodeRef, "role">,
  change: { readonly hasRebooted: boolean; readonly isHarmless: boolean },
): EarlierFaults {
  if (change.hasRebooted) return "inessential";
  if (change.isHarmless) return "all";
  return isControlPlane(node) ? "inessential" : "worker";
}

/**
 * Lists the conditions that fail a node's verification.
 *
 * @param options.before - Undefined if nothing was changed. Only essential faults count then.
 * @param options.active - Its config, if that has been read.
 * @param options.allow - The names that the user allows.
 */
export function findFaults(
  conditions: readonly Condition[],
  options: {
    readonly before: NodeReading | undefined;
    readonly active?: string;
    readonly earlier: EarlierFaults;
    readonly allow: readonly string[] | undefined;
  },
): Condition[] {
  const { before, active, earlier, allow } = options;
  if (!before) return withoutAllowed(unmet(conditions).filter(isEssential), allow);

  const mayRemain = (fault: KnownFault) =>
    !isEssential(fault) ||
    earlier === "all" ||
    (earlier === "worker" && fault.status === "False" && fault.type !== "ComponentsStart");
  // What the change edits has to work, unless the node is back at its previous config.
  const isEdited = ({ subject }: KnownFault) =>
    before.edited?.includes(subject.part ?? "") && active && stateIdOf(active) !== before.configId;
  const excused = severitiesOf(before.faults.filter((each) => mayRemain(each) && !isEdited(each)));
  const compared = conditions.filter((each) => !(before.isNew && isOrdinaryWhenNew(each)));
  return withoutAllowed(worseThan(excused, compared), allow);
}

/**
 * Lists the conditions that count against a node between two changes: its essential faults, and
 * whatever else would fail the verification of its pending change.
 */
export const faultsOf = (
  conditions: readonly Condition[],
  options: Omit<Parameters<typeof findFaults>[1], "earlier">,
) => findFaults(conditions, { ...options, earlier: "inessential" });

/**
 * A new node has no reading that tells its own faults from those of its surroundings. These are
 * found in clusters that work, so they only warn.
 */
const isOrdinaryWhenNew = ({ subject, type, reason }: Condition) =>
  // It may wait for a CRD or an approver that Flux installs, or for a discovery service. The one that
  // renders the control plane's files waits for nothing, and the pods would not start after a reboot.
  (type === "ControllerHealthy" && subject.part !== "k8s.RenderConfigsStaticPodController") ||
  // One schematic serves all nodes, and only some of them may configure an extension.
  reason === "Unconfigured" ||
  (type === "PodStarts" && reason === "Refused") ||
  (type === "EndpointAnswers" && reason !== "VirtualIpDown");
