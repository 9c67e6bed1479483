/**
 * A node that has no room for a test pod usually only causes a warning (result.ts). This file has
 * the exception: a change must not take the room away, as a tiny `maxPods` does.
 */

import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { parseQuantity } from "../../util/quantity.ts";
import type { Allocatable } from "../model/health-snapshot.ts";
import type { ProbeResult } from "./result.ts";

/** Reads how much a Node offers of each resource that a test pod may need. */
export function allocatableOf({ status }: KubernetesNode): Allocatable {
  const amounts = ["pods", "cpu", "memory"].map(
    (name) => [name, parseQuantity(status.allocatable?.[name])] as const,
  );
  return Object.fromEntries(amounts.filter(([, amount]) => Number.isFinite(amount)));
}

/**
 * Turns a lack of room into a failure, if the node offers less of the lacking resource than before
 * its change. Returns any other result as it is.
 */
export function blameLostRoom(result: ProbeResult, now: Allocatable, before: Allocatable) {
  if (result.kind !== "no-room") return result;
  const { resource, ...rest } = result;
  const isLowered = (now[resource] ?? Infinity) < (before[resource] ?? 0);
  if (!isLowered) return result;
  const message = `it cannot start a new pod, because the change has lowered its allocatable ${resource}`;
  // Only the start of a pod has failed. The other probes could not run.
  const kind = result.type === "PodStarts" ? "failed" : "inconclusive";
  return { ...rest, kind, reason: "RoomTaken", message } satisfies ProbeResult;
}
