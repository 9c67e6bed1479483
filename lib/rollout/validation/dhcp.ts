/** Says what a running node loses if an edit ends its DHCP. */

import type { DhcpServer } from "../../clients/talos/api.ts";
import type { LinkUse } from "../../machine-config/links.ts";
import { pathOf, splitPath } from "../../machine-config/lookup.ts";
import { enablesDhcp, endsDefaultDhcp } from "../../machine-config/network.ts";
import { isTimeSyncOff } from "../../machine-config/next-boot.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { readAll } from "../../machine-config/read.ts";
import { docLink } from "../../util/paths.ts";
import { truncate } from "../../util/redact.ts";
import { abbreviate } from "../../util/strings.ts";
import type { NodeSpec } from "../model/declared.ts";
import { type Finding, refusalIf } from "../model/finding.ts";
import type { ObservedNetwork } from "../observe/machine-facts.ts";
import { edit } from "../stop/remedy.ts";

const settingOf = { "name server": "nameservers", "time server": "timeSources" } as const;

const documentFor = (kind: DhcpServer["kind"]) => splitPath(pathOf(settingOf[kind], "document"))[0];

/** Whether a config ends DHCP on a link. DHCP on any other link is assumed to replace it. */
const endsDhcp = (config: string, uses: readonly LinkUse[], link: string) =>
  !enablesDhcp(config) &&
  (endsDefaultDhcp(config) ||
    uses.some(({ name, carriers }) => name === link || carriers?.some(({ id }) => id === link)));

/** Whether a config leaves the choice of these servers to DHCP. */
function reliesOnDhcp(config: string, kind: DhcpServer["kind"]): boolean {
  const documents = documentsIn(config);
  if (kind === "time server" && isTimeSyncOff(documents)) return false;
  return readAll(documents, settingOf[kind]).length === 0;
}

/**
 * Finds the name servers and time servers that end with a node's DHCP. Talos then falls back on
 * public servers. The loss of name servers is refused, because the probes would pass although the
 * LAN's names no longer resolve. A probe does test the new time server.
 */
export function findLostDhcpServers(
  { machineConfig: config, hasImageNetwork }: NodeSpec,
  { dhcpServers = [], linkUses, active }: ObservedNetwork,
): Finding[] {
  if (!active) return [];
  // If the active config already ends DHCP on a link, the link's lease comes from the platform or
  // the kernel arguments, and the edit does not affect that lease.
  const lost = dhcpServers.filter(
    ({ kind, link }) =>
      endsDhcp(config, linkUses, link) &&
      !endsDhcp(active.config, active.linkUses, link) &&
      reliesOnDhcp(config, kind),
  );
  if (lost.length === 0) return [];

  const byKind = [...Map.groupBy(lost, ({ kind }) => kind)];
  const lists = byKind.map(([kind, servers]) => {
    const addresses = [...new Set(servers.map(({ address }) => address))];
    return `the ${kind}${addresses.length > 1 ? "s" : ""} ${truncate(abbreviate(addresses), 200)}`;
  });
  const unless = hasImageNetwork ? ", unless its platform or its image starts DHCP too" : "";
  const documents = byKind.map(([kind]) => `a ${documentFor(kind)}`).join(" and ");
  return [
    refusalIf(
      { check: "dhcp-name-servers", subject: "" },
      !hasImageNetwork && lost.some(({ kind }) => kind === "name server"),
      `the edit ends DHCP, so the node loses ${lists.join(" and ")}${unless}`,
      edit(
        `Declare the servers in ${documents}. Otherwise Talos falls back on public servers. See ` +
          `${docLink("guides/networking.md#use-static-addresses")}.`,
      ),
    ),
  ];
}
