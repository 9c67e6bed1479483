/** Decides which skips cover a node, and describes them for the plan. */

import type { Declared, NodeRef } from "../model/declared.ts";
import type { Finding } from "../model/plan.ts";
import { covers, partsOf, type Skip, type SkipScope, skipFor, stateIdOf } from "../model/skips.ts";
import { type ConfiguredNode, isObservedBroken, type Observed } from "../observe/observe.ts";

/** The scope of a change to a running node. An API that merely does not answer is no repair. */
export function skipScopeOf(node: NodeRef, observedNode: ConfiguredNode): SkipScope {
  return {
    hostname: node.hostname,
    isRepair: isObservedBroken(observedNode),
    stateId: stateIdOf(observedNode.active, observedNode.details?.bootId),
  };
}

/** The scope of a Kubernetes upgrade, which is named by the member that it is sent to. */
export const kubernetesSkipScopeOf = ({ hostname }: NodeRef, activeConfig: string): SkipScope => ({
  hostname,
  isRepair: false,
  stateId: stateIdOf(activeConfig),
});

/** One warning for each skip, which says what it does now. */
export function describeSkips(
  skips: readonly Skip[],
  { nodes }: Declared,
  observed: Observed,
): Finding[] {
  return skips.map((skip) => {
    const node = nodes.find(({ hostname }) => hostname === partsOf(skip).hostname);
    const effect = node ? describeEffect(skip, node, observed) : "names no declared node";
    return { hostnames: [], message: `${skip} in PHOEBE_SKIP_GATES ${effect}` };
  });
}

function describeEffect(skip: Skip, node: NodeRef, observed: Observed): string {
  const { gate, hostname, stateId } = partsOf(skip);
  const skipsGate = `skips the ${gate} gate for`;
  const active = `${skipsGate} ${hostname} until it ${stateId ? "has changed" : "is healthy"}`;
  const observedNode = observed.nodes.get(hostname);
  if (observedNode?.state !== "configured") return active;

  const scope = skipScopeOf(node, observedNode);
  if (covers(skip, scope)) return active;
  if (covers(skip, kubernetesSkipScopeOf(node, observedNode.active)))
    return `${skipsGate} the Kubernetes upgrade`;
  // A node's details are read whenever it has work.
  if (!observedNode.details) return `has no effect, because ${hostname} needs no change`;
  if (stateId) return `has ended, because ${hostname} has changed`;
  return (
    `has no effect, because ${hostname} is healthy. ${skipFor(gate, scope)} would cover its next ` +
    "change"
  );
}
