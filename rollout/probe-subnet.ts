import { subnetContains } from "../clients/address.ts";
import type { Overrides } from "./context.ts";

/**
 * Whether `PHOEBE_PROBE_SUBNET` allows contacting a host other than a declared node. It keeps a
 * copy of a cluster away from the original, whose addresses remain in patches and snapshots.
 */
export function mayProbe({ probeSubnet }: Overrides, host: string): boolean {
  return probeSubnet === undefined || subnetContains(probeSubnet, host);
}
