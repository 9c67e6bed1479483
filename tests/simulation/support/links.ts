/** Patches for a node's links and addresses. */

import type { Simulation } from "../simulation.ts";

/** A config document of a kind. */
export const documentOf = (kind: string, name: string, fields: object = {}) => ({
  apiVersion: "v1alpha1",
  kind,
  name,
  ...fields,
});

/** The field that gives a link these addresses. */
export const withAddresses = (...addresses: string[]) => ({
  addresses: addresses.map((address) => ({ address: `${address}/24` })),
});

/** Gives eth0 these static addresses. */
export const staticLink = (...addresses: string[]) =>
  documentOf("LinkConfig", "eth0", withAddresses(...addresses));

export const dhcp = documentOf("DHCPv4Config", "eth0");

export const kubeletIn = (subnet: string) => ({
  machine: { kubelet: { nodeIP: { validSubnets: [subnet] } } },
});

export const etcdIn = (subnet: string) => ({ cluster: { etcd: { advertisedSubnets: [subnet] } } });

/** Replaces each node's patches. `number` is the last part of the node's first address. */
export function setPatches(sim: Simulation, patchesOf: (number: string) => object[]): void {
  for (const node of sim.stack.nodes)
    node.patches = patchesOf(sim.machine(node.hostname).address.replace(/.*\./, ""));
}
