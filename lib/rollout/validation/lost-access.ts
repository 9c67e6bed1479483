/** Finds the routes to the Kubernetes API that the edits of all nodes together would remove. */
import { type Declared, isControlPlane } from "../model/declared.ts";
import type { RunningNode } from "../observe/running.ts";
import { checkKubePrism, checkVirtualIps } from "./removals.ts";

/** Reports the virtual IPs that no control plane node would hold any more. */
export function checkRemovedVirtualIps({ nodes }: Declared, running: readonly RunningNode[]) {
  // Pass the workers' active configs too, because a paused worker may still use a virtual IP as its
  // endpoint.
  return checkVirtualIps(
    running.map(({ observedNode }) => observedNode.active),
    nodes.filter(isControlPlane).map(({ machineConfig }) => machineConfig),
  );
}

/** Reports the KubePrism ports that unpaused nodes would close. */
export function checkClosedPorts({ localApiClients }: Declared, running: readonly RunningNode[]) {
  const edits = running
    .filter(({ node }) => !node.paused)
    .map(({ node, observedNode }) => ({
      active: observedNode.active,
      declared: node.machineConfig,
    }));
  return checkKubePrism(edits, localApiClients);
}
