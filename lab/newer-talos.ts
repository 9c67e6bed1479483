/**
 * Says what the lab cannot tell about a Talos that is newer than its simulator.
 *
 * @see machines/machine/newer.go
 */
import { declaredTalosVersions } from "../lib/config/node-versions.ts";
import type { Cluster } from "../lib/config/schema.ts";
import { minorOf, truncateToMinor } from "../lib/util/versions.ts";
import type { MachineStatus } from "./control.ts";
import { simulatedTalos } from "./tools.ts";

/** Describes how each declared Talos version that is newer than the simulator is simulated. */
export function describeNewerTalos(cluster: Cluster): string[] {
  const known = truncateToMinor(simulatedTalos());
  return declaredTalosVersions(cluster)
    .filter((version) => minorOf(version) > minorOf(known))
    .map((version) => `Talos ${version}: it behaves like ${known}, the newest that the lab knows`);
}

/** Warns of the parts of their configs that the machines kept without acting on them. */
export function findIgnoredSettings(machines: readonly MachineStatus[]): string[] {
  const parts = new Set(machines.flatMap(({ ignored = [] }) => ignored));
  return [...parts].map(
    (part) => `Not rehearsed, because the lab does not know it: ${part}. talosctl accepts it.`,
  );
}

/** Lists why machines refused a request that their Talos may accept. */
export const findUnsupportedRequests = (machines: readonly MachineStatus[]) => [
  ...new Set(machines.flatMap(({ unsupported }) => unsupported ?? [])),
];

/**
 * Whether an error comes from such a refusal. talosctl does without some calls, so an earlier
 * refusal alone does not excuse a failure. Only the first clause is compared, because the rest may
 * quote the config, and is then redacted.
 */
export const quotesRefusal = (message: string, reason: string) =>
  message.replace(/\s+/g, " ").includes(reason.replace(/,.*/, ""));
