/**
 * Says which name servers a node gives to the pods that do not ask the cluster's DNS, such as
 * CoreDNS's own. A pod keeps those that it has started with.
 *
 * @see `EtcFileController` in Talos's internal/app/machined/pkg/controllers/network/etcfile.go
 */

import { valueAt } from "../util/values.ts";
import { configuresLegacyLink, endsDefaultDhcp } from "./network.ts";
import { documentsIn } from "./parse.ts";
import { readAll, readSetting } from "./read.ts";

/** Returns the name servers that a config gives to pods, as a text. Undefined if it has none. */
export function declaredPodUpstreamIn(config: string): string | undefined {
  const documents = documentsIn(config);
  if (readSetting(documents, "forwardsPodDns") === true) return "host";
  const declared = readAll(documents, "nameservers");
  if (declared.length === 0) return undefined;
  // Only the host speaks DNS over TLS or HTTPS.
  const plain = declared.filter((each) => (valueAt(each, "protocol") ?? "Do53") === "Do53");
  return plain.map((each) => valueAt(each, "address") ?? each).join();
}

/** Returns a text that differs between two configs if they may give pods other name servers. */
export function podUpstreamIn(config: string): string {
  // Without declared servers, they come from the leases, or else they are Talos's defaults.
  const hasDefaultDhcp = !endsDefaultDhcp(config) && !configuresLegacyLink(config);
  const leases = readAll(documentsIn(config), "dhcp").filter(Boolean);
  return declaredPodUpstreamIn(config) ?? JSON.stringify([hasDefaultDhcp, leases]);
}

/** Whether an edit may give a node's new pods other name servers than its running pods have. */
export const editsPodUpstream = (active: string, config: string): boolean =>
  podUpstreamIn(active) !== podUpstreamIn(config);
