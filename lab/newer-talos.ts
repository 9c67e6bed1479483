/**
 * Runs a stack whose Talos is newer than the lab's pinned talosctl, and says what the lab cannot tell
 * about it.
 *
 * @see machines/machine/newer.go
 */
import { declaredTalosVersions } from "../lib/config/node-versions.ts";
import type { Cluster } from "../lib/config/schema.ts";
import { minorOf, truncateToMinor } from "../lib/util/versions.ts";
import { isMissing } from "./install-tools.ts";
import { isOnline } from "./publishers.ts";
import { simulatedTalos, type Tool, talosctlFor, talosctlStandIn } from "./tools.ts";

/** Returns a stack's talosctl. The stand-in serves only while the real one cannot be had. */
export async function selectTalosctl(talosVersions: readonly string[]): Promise<Tool> {
  const wanted = talosctlFor(talosVersions);
  const hasStandIn = !wanted.source && minorOf(wanted.version) === minorOf(simulatedTalos);
  return hasStandIn && isMissing(wanted) && !(await isOnline()) ? talosctlStandIn() : wanted;
}

/** Returns the settings that limit a stack to the config contract which a talosctl generates. */
export function contractSettings({ script }: Tool, { talosContract }: Cluster) {
  const newest = script && truncateToMinor(script.runs.version);
  return newest && minorOf(talosContract) > minorOf(newest) ? { talosContract: newest } : {};
}

/** Describes how the lab departs from each declared Talos version that its own tools lack. */
export function describeNewerTalos(cluster: Cluster, { script }: Tool): string[] {
  const notes = declaredTalosVersions(cluster)
    .filter((version) => minorOf(version) > minorOf(simulatedTalos))
    .map(
      (version) =>
        `Simulating Talos ${version}: it behaves like ${simulatedTalos}, the newest that the lab knows`,
    );
  if (!script) return notes;
  return [
    ...notes,
    `Using talosctl ${script.runs.version} and its config contract, because talosctl ` +
      `${simulatedTalos} cannot be downloaded`,
  ];
}
