/**
 * Says what the lab cannot tell about a Talos that is newer than its simulator.
 *
 * @see machines/machine/newer.go
 */
import { declaredTalosVersions } from "../lib/config/node-versions.ts";
import type { Cluster } from "../lib/config/schema.ts";
import { minorOf, truncateToMinor } from "../lib/util/versions.ts";
import { simulatedTalos } from "./tools.ts";

/** Describes how each declared Talos version that is newer than the simulator is simulated. */
export function describeNewerTalos(cluster: Cluster): string[] {
  const known = truncateToMinor(simulatedTalos());
  return declaredTalosVersions(cluster)
    .filter((version) => minorOf(version) > minorOf(known))
    .map((version) => `Talos ${version}: it behaves like ${known}, the newest that the lab knows`);
}
