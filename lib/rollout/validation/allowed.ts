/** Compares the allowed names with the nodes, and describes them for the plan. */

import { didYouMean } from "../../util/config-error.ts";
import type { Declared, NodeRef } from "../model/declared.ts";
import { aboutCluster, type Finding } from "../model/plan.ts";
import { covers, type Skip, type SkipScope, skipFor, skipsIn, stateIdOf } from "../model/skips.ts";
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

/** Refuses the names that are about a node which is not declared. */
export function findUnknownNodes(allow: readonly string[], { nodes }: Declared): string[] {
  const hostnames = nodes.map(({ hostname }) => hostname);
  return allow.flatMap((name) => {
    const [kind = "", hostname = ""] = name.split("/");
    // A skip may be for `phoebe remove-node`, whose node is no longer declared.
    if (!["drift", "machine", "node"].includes(kind) || hostnames.includes(hostname)) return [];
    return `${name} names no declared node${didYouMean(hostname, hostnames, ". Remove it")}`;
  });
}

/** Warns of what `PHOEBE_ALLOW` names, so that an exported variable is not forgotten. */
export function describeAllowed(
  allowedForRun: readonly string[],
  { nodes }: Declared,
  observed: Observed,
): Finding[] {
  const skips = skipsIn(allowedForRun).map((skip) => {
    const node = nodes.find(({ hostname }) => hostname === skip.hostname);
    const effect = node ? describeEffect(skip, node, observed) : "names no declared node";
    return `${skip.name} in PHOEBE_ALLOW ${effect}`;
  });
  // The nodes that are downgraded have a warning of their own.
  const others = allowedForRun.filter((name) => !/^(skip|downgrade)\//.test(name));
  const rest = others.length > 0 ? [`PHOEBE_ALLOW allows ${others.join(", ")}`] : [];
  return [...skips, ...rest].map(aboutCluster);
}

function describeEffect(skip: Skip, node: NodeRef, observed: Observed): string {
  const { gate, hostname, stateId } = skip;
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
