/** Works out whether an edit makes the kubelet or etcd give up the address that it uses. */

import { isIPv4 } from "node:net";
import { enablesDhcp, endsDefaultDhcp, staticAddressesIn } from "./network.ts";
import { passesFilter, type SubnetFilter } from "./subnet-filters.ts";

const runsDhcp = (config: string) => enablesDhcp(config) || !endsDefaultDhcp(config);

/** An edit of a running node. */
interface Edit {
  readonly active: string;
  readonly config: string;
  /**
   * The address in the node's entry. The machine keeps it, although perhaps from another source.
   */
  readonly reachedAt: string;
}

/** Whether an edit removes one of a machine's addresses, be it static or from DHCP. */
export function removesAddress({ active, config, reachedAt }: Edit, address: string): boolean {
  if (address === reachedAt || staticAddressesIn(config).includes(address)) return false;
  if (staticAddressesIn(active).includes(address)) return true;
  return isIPv4(address) && runsDhcp(active) && !runsDhcp(config);
}

/** Whether an edit removes an address from the machine, or from a service's subnet filter. */
export const takesAddressAway = (edit: Edit, address: string, filter: SubnetFilter) =>
  removesAddress(edit, address) ||
  (passesFilter(edit.active, filter, address) && !passesFilter(edit.config, filter, address));
