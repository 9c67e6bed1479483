import { subnetContains } from "../../util/address.ts";
import type { ReadContext } from "./context.ts";

/**
 * Whether `PHOEBE_PROBE_SUBNET` allows contacting a host other than a declared node. The variable
 * keeps a copy of a cluster away from the original, whose addresses remain in patches and
 * snapshots. A copy is not inferred from loopback addresses instead, because that would also skip
 * these checks for a real cluster behind a tunnel.
 *
 * The run's summary says once that checks were skipped.
 */
export function mayProbe(
  context: Pick<ReadContext, "overrides" | "report">,
  host: string,
): boolean {
  const { probeSubnet } = context.overrides;
  if (probeSubnet === undefined || subnetContains(probeSubnet, host)) return true;
  const text = `addresses outside ${probeSubnet} were not checked, because PHOEBE_PROBE_SUBNET is set`;
  context.report({ type: "warning", text, isRequested: true });
  return false;
}
