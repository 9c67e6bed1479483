/** Checks that a node will be reachable at its declared address. */

import { isIP } from "node:net";
import {
  addressOfCidr,
  configuresLegacyLink,
  enablesDhcp,
  endsDefaultDhcp,
  providesAddress,
  staticAddressesIn,
  staticCidrsIn,
} from "../../machine-config/network.ts";
import { endpointIn } from "../../machine-config/parse.ts";
import { subnetContains } from "../../util/address.ts";
import { docLink } from "../../util/paths.ts";
import type { NodeRef, NodeSpec } from "../model/declared.ts";
import type { ConfiguredNode } from "../observe/observe.ts";
import type { ConfigEdit, Findings } from "./config-edit.ts";

/** The page that explains how to change a node's address. */
export const moveGuide = docLink("guides/networking.md#move-a-running-node");

/**
 * Explains how to change an address manually. phoebe cannot do it, because try mode, rollback and
 * the safety checks assume that a node keeps one address.
 */
export const describeMove = (from: string, to: string) =>
  `pulumi up does not move a running node from ${from} to ${to}. One node at a time: replace ` +
  `the address with talosctl -e ${from} -n ${from} edit machineconfig, declare the new one in ` +
  `the stack file and in the patch, and run pulumi up. See ${moveGuide}`;

/**
 * The error message for when machines in maintenance mode answer at both a node's `address` and its
 * `maintenanceAddress`.
 */
export const describeAmbiguity = ({ address, maintenanceAddress }: NodeRef) =>
  `a machine is in maintenance mode at both ${address} and ${maintenanceAddress}. To install the ` +
  "first, remove maintenanceAddress. To install the second, choose a free address";

/** Warns that DHCP may have given an installed node's former address to another machine. */
export const describeStaleDhcpLease = ({ address, maintenanceAddress }: NodeSpec) =>
  `${address} does not answer, and the machine in maintenance mode at ${maintenanceAddress} may ` +
  "be another one. Compare maintenanceAddress with the address on the node's console";

/**
 * Checks that the first config of a machine leaves it at its declared address.
 *
 * @param current - The address at which the machine now answers in maintenance mode.
 */
export function checkFirstAddress(
  { machineConfig, address }: NodeSpec,
  current: string,
): { refusal?: string; warning?: string } {
  const assigned = staticAddressesIn(machineConfig).filter(
    (other) => isIP(other) === isIP(address),
  );
  if (assigned.includes(address) || (assigned.length === 0 && current === address)) return {};
  if (enablesDhcp(machineConfig)) return {};

  if (current !== address) {
    const refusal =
      `it is at ${current}, and no patch assigns it ${address}. Add one, or set ` +
      `address: ${current}. See ${docLink("guides/networking.md#use-static-addresses")}`;
    return { refusal };
  }
  // Only a warning, because the declared address may be translated by NAT.
  const warning =
    `its config assigns ${assigned.join(", ")}, but not ${address}, where phoebe will look for ` +
    `it. If it moves, set address: ${assigned[0]} and maintenanceAddress: ${address}`;
  return { warning };
}

/**
 * Returns an error message if the declared config replaces the address at which a running node is
 * reached.
 */
export function findMoveRefusals({ machineConfig, address }: NodeSpec, active: string): string[] {
  if (staticAddressesIn(machineConfig).includes(address)) return [];
  const before = staticAddressesIn(active);
  const replacement = staticCidrsIn(machineConfig)
    .filter((cidr) => !before.includes(addressOfCidr(cidr)))
    .find((cidr) => before.includes(address) || subnetContains(cidr, address));
  // A DHCP reservation may still provide the address. If not, try mode reverts the change.
  if (!replacement || enablesDhcp(machineConfig)) return [];
  return [describeMove(address, addressOfCidr(replacement))];
}

/** Checks that a config which turns off Talos's default DHCP gives the node an address instead. */
export function checkAddressSource({ node, active, config }: ConfigEdit): Findings {
  const { address } = node;
  if (staticAddressesIn(config).includes(address)) return {};
  const fix =
    "Add a DHCPv4Config for the node's link, or a static address. " +
    `See ${docLink("guides/networking.md#use-static-addresses")}`;
  // Report only what the edit introduces. A node that already answers with such a config gets its
  // address from another source, such as its platform.
  const becomes = (test: (text: string) => boolean) => test(config) && !(active && test(active));

  if (becomes((text) => endsDefaultDhcp(text) && !providesAddress(text))) {
    const message = `its link documents turn off DHCP on all links, and none gives it an address. ${fix}`;
    // IPv6 addresses also come from router advertisements.
    const hasOtherSource = node.hasImageNetwork || isIP(address) === 6;
    return hasOtherSource ? { warnings: [message] } : { refusals: [message] };
  }
  // For a first config, `checkFirstAddress` reports this case instead.
  if (active && becomes((text) => endsDefaultDhcp(text) && !enablesDhcp(text)))
    return { warnings: [`its link documents turn off DHCP, and none assigns ${address}. ${fix}`] };
  if (!becomes((text) => configuresLegacyLink(text) && !providesAddress(text))) return {};
  const warning =
    "a link in its config has neither an address nor dhcp: true, which turns off DHCP on that " +
    `link. Check that ${address} is on another one`;
  return { warnings: [warning] };
}

/** Refuses a new endpoint of the Kubernetes API that does not accept connections yet. */
export function findUnreachableEndpoint(
  { machineConfig }: NodeSpec,
  { details }: ConfiguredNode,
): string[] {
  if (details?.newEndpointAnswers !== false) return [];
  return [
    `the new endpoint ${endpointIn(machineConfig)} is unreachable. First provide that ` +
      "address by a virtual IP, a Service or a load balancer and run pulumi up; then move the " +
      "endpoint",
  ];
}
