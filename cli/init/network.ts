/** The questions of `phoebe init` about static addresses and the virtual IP. */
import { isIP, isIPv4 } from "node:net";
import ipaddr from "ipaddr.js";
import type { Machine } from "../../lib/setup/new-stack.ts";
import { normalizeAddress, subnetContains } from "../../lib/util/address.ts";
import { UserError } from "../../lib/util/errors.ts";
import type { Question } from "./ask.ts";

/** Asks for one static address per machine. The answer is empty if the nodes use DHCP. */
export function addressesQuestion(
  machines: readonly Machine[],
  given?: string,
): Question<string[]> {
  return {
    message:
      "Which static addresses should the nodes have, in the order above?\n" +
      'With "dhcp" they keep their current ones, which you must reserve in your DHCP server.',
    option: "--addresses <addresses>",
    given,
    suggested: "dhcp",
    parse(answer) {
      if (answer === "dhcp") return [];
      const addresses = answer.split(/[\s,]+/).map(normalizeAddress);
      if (addresses.length !== machines.length || new Set(addresses).size !== addresses.length)
        throw new UserError(`Expected one unique address per machine, ${machines.length} in all.`);

      for (const [index, machine] of machines.entries()) {
        const taken = machines.filter((other) => other !== machine).map(({ address }) => address);
        assertAssignable("static address", addresses[index] as string, machine, taken);
      }
      return addresses;
    },
  };
}

/**
 * Asks for the control plane's virtual IP.
 *
 * @param taken - The current and future addresses of all machines.
 */
export function vipQuestion(
  controlPlane: readonly Machine[],
  taken: readonly string[],
  given?: string,
): Question<string> {
  return {
    message:
      "Which virtual IP should the control plane share? Use a free one outside the DHCP range.",
    option: "--vip <address>",
    given,
    parse(answer) {
      const vip = normalizeAddress(answer);
      for (const machine of controlPlane) assertAssignable("virtual IP", vip, machine, taken);
      return vip;
    },
  };
}

function assertAssignable(
  purpose: string,
  address: string,
  { network, gateway }: Machine,
  taken: readonly string[],
): void {
  const invalid = (reason: string) => new UserError(`The ${purpose} ${address} ${reason}.`);
  if (!address) throw new UserError(`Enter the ${purpose}.`);
  if (!isIP(address)) throw invalid("is not an IP address");
  if (!subnetContains(network, address)) throw invalid(`is not in the network of ${network}`);
  if (taken.includes(address)) throw invalid("is already the address of a machine");
  if (address === gateway) throw invalid("is the gateway");
  if (isIPv4(address) && reservedAddresses(network).includes(address))
    throw invalid("is a network or broadcast address");
}

/** Returns a subnet's network and broadcast addresses. A /31 or /32 has neither (RFC 3021). */
function reservedAddresses(cidr: string): string[] {
  const { IPv4 } = ipaddr;
  if (IPv4.parseCIDR(cidr)[1] > 30) return [];
  return [IPv4.networkAddressFromCIDR(cidr), IPv4.broadcastAddressFromCIDR(cidr)].map(String);
}
