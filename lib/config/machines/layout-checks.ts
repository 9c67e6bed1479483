/** Finds configs with which no machine can work. The plan also compares them with the machines. */

import { describeOverlap, findClusterSubnet } from "../../machine-config/cluster-subnets.ts";
import { staticAddressesIn } from "../../machine-config/network.ts";
import { describeNoRoom, findCrowdedOut } from "../../machine-config/volume-layout.ts";
import { ConfigError, type Problem } from "../../util/config-error.ts";
import { overrideFor, withCheckName } from "../checks.ts";
import { hasOverride } from "../overrides.ts";
import type { Cluster } from "../schema.ts";

/**
 * Checks each node's address and volumes, and returns warnings.
 *
 * @param configs - By hostname.
 * @throws {ConfigError} If a node's only known address is in the pod or Service subnets.
 */
export function checkLayouts(
  { nodes, allow }: Pick<Cluster, "nodes" | "allow">,
  configs: ReadonlyMap<string, string>,
): Problem[] {
  const errors: Problem[] = [];
  const warnings: Problem[] = [];
  for (const { hostname: path, address } of nodes) {
    const config = configs.get(path) ?? "";
    const subnet = findClusterSubnet(config, address);
    const hasOther = staticAddressesIn(config).some((other) => !findClusterSubnet(config, other));
    const name = overrideFor("address-overlap", path);
    if (subnet && !hasOther && !hasOverride({ allow }, name)) {
      const detail =
        `${describeOverlap(address, subnet)}. If it has a second address, add ${name} ` +
        "to phoebe:allow";
      errors.push({ path, detail });
    }

    // Only a warning, because EPHEMERAL may have been limited when the node was installed.
    const homeless = findCrowdedOut(config);
    warnings.push(...homeless.map((volume) => ({ path, detail: describeNoRoom(volume) })));
  }
  if (errors.length > 0) throw new ConfigError(withCheckName("address-overlap", "nodes"), errors);
  return warnings;
}
