import { subnetContains } from "../../util/address.ts";
import type { ReadContext } from "./context.ts";

/**
 * Whether `PHOEBE_PROBE_SUBNET` allows contacting a host other than a declared node. The variable
 * keeps a copy of a cluster away from the original, whose addresses remain in patches and
 * snapshots. A copy is not inferred from loopback addresses instead, because that would also skip
 * these checks for a real cluster behind a tunnel.
 */
export function mayProbe(
  { overrides: { probeSubnet }, log }: Pick<ReadContext, "overrides" | "log">,
  host: string,
): boolean {
  if (probeSubnet === undefined || subnetContains(probeSubnet, host)) return true;
  log(`not checking ${host}, because it is outside PHOEBE_PROBE_SUBNET`);
  return false;
}
