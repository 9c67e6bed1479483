/**
 * Compares a running node's links and addresses with its active config. Talos accepts any link's
 * name, and reports no error if an upgrade has renamed the network card, or has dropped its driver.
 */

import { isIP } from "node:net";
import { describeCards, findLinkUses, hasNoLink, linkIdOf } from "../../machine-config/links.ts";
import { addressOfCidr, staticAddressesIn, virtualIpsIn } from "../../machine-config/network.ts";
import { changesBetween } from "../../machine-config/parse.ts";
import { subnetContains } from "../../util/address.ts";
import { truncate } from "../../util/redact.ts";
import { type Condition, condition, nodeSubject } from "../model/conditions.ts";
import type { ReadContext } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";

/** The addresses that Talos does not list among a machine's global ones. */
const localSubnets = ["127.0.0.0/8", "169.254.0.0/16", "::1", "fe80::/10"];

/**
 * Reads `LinkPresent` for each link that a config uses, and `AddressPresent` for each of its static
 * addresses and virtual IPs. Another node may hold a virtual IP, so that only needs its link.
 *
 * A False condition alone proves no damage, because a patch for several kinds of machine often
 * names links that only some of them have.
 *
 * @throws {ClientError} If a request fails.
 */
export async function readLinkConditions(
  { talos, overrides: { probeSubnet } }: ReadContext,
  node: NodeRef,
  config: string,
): Promise<Condition[]> {
  const configuresLinks = (await findLinkUses(config, [])).length > 0;
  if (!configuresLinks) return [];
  const [links, present] = await Promise.all([
    talos.links(node.address, "configured"),
    talos.addresses(node.address, "configured"),
  ]);
  const uses = await findLinkUses(config, links);
  const actualLinks = truncate(describeCards(links), 300);

  // A card is a link's name, or the JSON of a legacy selector, that has to match a real link.
  const ofLinks = [...new Set(uses.flatMap(({ cards }) => cards))].map((card) =>
    condition(
      nodeSubject(node, partOf(card)),
      "LinkPresent",
      uses.some(({ missing }) => missing.includes(card)) && {
        reason: "Missing",
        message: `it lacks the link ${card} that its config uses. It has ${actualLinks}`,
      },
    ),
  );

  const virtualIps = virtualIpsIn(config);
  const addressCondition = (address: string) => {
    const isVirtual = virtualIps.includes(address);
    const kind = isVirtual ? "virtual-ip" : "address";
    const isMissing = isVirtual
      ? hasNoLink(uses, address)
      : !present.map(addressOfCidr).includes(address);
    const message = isVirtual
      ? `it has no link for the virtual IP ${address}`
      : `it lacks the address ${address} that its config assigns`;
    const fault = isMissing && { reason: "Missing", message };
    return condition(nodeSubject(node, `${kind}/${address}`), "AddressPresent", fault);
  };
  const ofAddresses = [...new Set([...staticAddressesIn(config), ...virtualIps])]
    .filter((address) => isIP(address) && !localSubnets.some((it) => subnetContains(it, address)))
    // A copy of a cluster has the original's addresses only in its patches.
    .filter((address) => !probeSubnet || subnetContains(probeSubnet, address))
    .map(addressCondition);
  return [...ofLinks, ...ofAddresses];
}

/**
 * Like `readLinkConditions` for the active config, and adds the links that only `nextConfig` uses.
 * An upgrade may rename a card that the same run is about to configure for the first time.
 *
 * @throws {ClientError} If a request fails.
 */
export async function readNeededLinks(
  context: ReadContext,
  node: NodeRef,
  active: string,
  nextConfig: string | undefined,
): Promise<Condition[]> {
  const hasEdit = nextConfig !== undefined && changesBetween(active, nextConfig).length > 0;
  const [now, next] = await Promise.all([
    readLinkConditions(context, node, active),
    hasEdit ? readLinkConditions(context, node, nextConfig) : [],
  ]);
  const isAdded = ({ type, subject }: Condition) =>
    type === "LinkPresent" && !now.some((each) => each.subject.part === subject.part);
  return [...now, ...next.filter(isAdded)];
}

const partOf = (card: string) => `link/${linkIdOf(card.startsWith("{") ? JSON.parse(card) : card)}`;
