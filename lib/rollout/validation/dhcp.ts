/** Says what a running node loses if an edit ends its DHCP. */

import type { DhcpServer } from "../../clients/talos/api.ts";
import type { LinkUse } from "../../machine-config/links.ts";
import { endsDefaultDhcp } from "../../machine-config/network.ts";
import { isTimeSyncOff } from "../../machine-config/next-boot.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { readAll, readSetting } from "../../machine-config/read.ts";
import { docLink } from "../../util/paths.ts";
import { truncate } from "../../util/redact.ts";
import { abbreviate } from "../../util/strings.ts";
import { valueAt } from "../../util/values.ts";
import type { NodeSpec } from "../model/declared.ts";
import { type Finding, refusalIf } from "../model/finding.ts";
import type { ObservedNetwork } from "../observe/machine-facts.ts";
import { edit } from "../stop/remedy.ts";

/** Where a config declares what DHCP no longer provides. */
const placeOf: Record<DhcpServer["kind"], string> = {
  "name server": "the name servers in a ResolverConfig",
  "search domain": "the search domains in a ResolverConfig",
  "time server": "the time servers in a TimeSyncConfig",
  gateway: "the gateway in the link's routes",
};

/** Whether a config ends a link's lease. A bond, bridge or VLAN on that link may continue it. */
function endsDhcp(config: string, uses: readonly LinkUse[], link: string): boolean {
  const isOnLink = ({ name, carriers }: LinkUse) =>
    name === link || carriers?.some(({ id }) => id === link);
  const mayContinue = uses.some((use) => use.usesDhcp && (isOnLink(use) || !use.carriers));
  return !mayContinue && (endsDefaultDhcp(config) || uses.some(isOnLink));
}

/** Whether a config leaves this part of a lease to DHCP. */
function reliesOnDhcp(config: string, kind: DhcpServer["kind"]): boolean {
  const documents = documentsIn(config);
  switch (kind) {
    case "name server":
      return readAll(documents, "nameservers").length === 0;
    case "search domain":
      return readSetting(documents, "searchDomains") === undefined;
    case "time server":
      return !isTimeSyncOff(documents) && readAll(documents, "timeSources").length === 0;
    case "gateway":
      return !readAll(documents, "staticRoutes").some(isDefaultRoute);
  }
}

function isDefaultRoute(route: unknown): boolean {
  const destination = valueAt(route, "destination") ?? valueAt(route, "network");
  return !destination || String(destination).endsWith("/0");
}

/**
 * Finds what a node loses with a DHCP lease. The loss of name servers or a gateway is refused,
 * because the probes can pass although the LAN's names no longer resolve, or nothing beyond the LAN
 * answers. The other losses only cause a warning. A probe tests the public time server on which
 * Talos falls back. Most routers hand out a search domain that nothing uses, and the probes notice
 * if the node's time server or mirror needs it.
 */
export function findLostDhcpServers(
  { machineConfig: config, hasImageNetwork }: NodeSpec,
  { dhcpServers = [], linkUses, active }: ObservedNetwork,
): Finding[] {
  if (!active) return [];
  // If the active config already ends DHCP on a link, the link's lease comes from the platform or
  // the kernel arguments, and the edit does not affect that lease.
  const { ending = [], staying = [] } = Object.groupBy(dhcpServers, ({ link }) =>
    endsDhcp(config, linkUses, link) && !endsDhcp(active.config, active.linkUses, link)
      ? "ending"
      : "staying",
  );
  const lost = ending.filter(
    ({ kind, address }) =>
      reliesOnDhcp(config, kind) &&
      !staying.some((other) => other.kind === kind && other.address === address),
  );
  if (lost.length === 0) return [];

  const byKind = [...Map.groupBy(lost, ({ kind }) => kind)];
  const lists = byKind.map(([kind, servers]) => {
    const addresses = [...new Set(servers.map(({ address }) => address))];
    return `the ${kind}${addresses.length > 1 ? "s" : ""} ${truncate(abbreviate(addresses), 200)}`;
  });
  const unless = hasImageNetwork ? ", unless its platform or its image starts DHCP too" : "";
  const places = byKind.map(([kind]) => placeOf[kind]).join(" and ");
  return [
    refusalIf(
      { check: "dhcp-lease", subject: "" },
      !hasImageNetwork && lost.some(({ kind }) => kind === "name server" || kind === "gateway"),
      `the edit ends DHCP, so the node loses ${lists.join(" and ")}${unless}`,
      edit(`Declare ${places}. See ${docLink("guides/networking.md#use-static-addresses")}.`),
    ),
  ];
}
