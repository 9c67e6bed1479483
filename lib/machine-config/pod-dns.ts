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

/** Returns a text that differs between two configs if they may give pods other name servers. */
export function podUpstreamIn(config: string): string {
  const documents = documentsIn(config);
  if (readSetting(documents, "forwardsPodDns") === true) return "host";
  // Only the host speaks DNS over TLS or HTTPS.
  const declared = readAll(documents, "nameservers");
  const plain = declared.filter((each) => (valueAt(each, "protocol") ?? "Do53") === "Do53");
  if (declared.length > 0) return plain.map((each) => valueAt(each, "address") ?? each).join();
  // The servers come from the leases, or else they are Talos's defaults.
  const hasDefaultDhcp = !endsDefaultDhcp(config) && !configuresLegacyLink(config);
  return JSON.stringify([hasDefaultDhcp, readAll(documents, "dhcp").filter(Boolean)]);
}

/** Whether an edit may give a node's new pods other name servers than its running pods have. */
export const editsPodUpstream = (active: string, config: string): boolean =>
  podUpstreamIn(active) !== podUpstreamIn(config);
