/**
 * The subnet filters by which the kubelet and etcd choose their addresses. Talos accepts a filter
 * that matches no address. The service keeps running, and does not start after the next boot.
 */
import { subnetContains } from "../util/address.ts";
import { stringsIn } from "../util/values.ts";
import { pathsOf } from "./lookup.ts";
import { documentsIn } from "./parse.ts";
import { readSetting, valueAtPath } from "./read.ts";

/** The settings that are such filters. */
export const subnetFilters = [
  "nodeIpSubnets",
  "etcdAdvertisedSubnets",
  "etcdListenSubnets",
] as const;

/** The name of such a setting. */
export type SubnetFilter = (typeof subnetFilters)[number];

/** Whether a config's filter lets its service use an address. No filter admits every address. */
export function passesFilter(config: string, name: SubnetFilter, address: string): boolean {
  const subnets = stringsIn(readSetting(documentsIn(config), name));
  return subnets.length === 0 || selects(subnets, address);
}

/** Lists the filters that a config sets, and that match none of these addresses. */
export function findUnmatchedFilters(config: string, addresses: readonly string[]) {
  const documents = documentsIn(config);
  return subnetFilters
    .flatMap((name) =>
      pathsOf(name).map((path) => ({
        name,
        path,
        subnets: stringsIn(valueAtPath(documents, path)),
      })),
    )
    .filter(
      ({ subnets }) => subnets.length > 0 && !addresses.some((each) => selects(subnets, each)),
    );
}

/**
 * Whether a filter matches an address. An entry that begins with "!" excludes addresses, and the
 * last entry that contains the address decides. So a filter of only exclusions matches nothing.
 *
 * @see `FilterIPs` in github.com/siderolabs/net
 */
function selects(subnets: readonly string[], address: string): boolean {
  const last = subnets.findLast((subnet) => subnetContains(subnet.replace(/^!/, ""), address));
  return last !== undefined && !last.startsWith("!");
}
