import { subnetContains } from "../../util/address.ts";
import type { ReadContext } from "./context.ts";
import { warn } from "./events.ts";

/**
 * Whether `PHOEBE_PROBE_SUBNET` allows contacting a host other than a declared node. The variable
 * keeps a copy of a cluster away from the original, whose addresses remain in patches and
 * snapshots. A copy is not inferred from loopback addresses instead, because that would also skip
 * these checks for a real cluster behind a tunnel.
 */
export function mayProbe(
  context: Pick<ReadContext, "overrides" | "log" | "report">,
  host: string,
): boolean {
  const { probeSubnet } = context.overrides;
  if (probeSubnet === undefined || subnetContains(probeSubnet, host)) return true;
  const text = "the checks of addresses outside PHOEBE_PROBE_SUBNET were skipped";
  warn(context, { text }, `not checking ${host}, because it is outside PHOEBE_PROBE_SUBNET`);
  return false;
}
