/** Says what waits for a maintenance window. */

import { formatOpening } from "../../config/maintenance.ts";
import { abbreviate } from "../../util/strings.ts";
import type { Waiting } from "../model/plan.ts";

/** For example `c1, w1, the upgrade of Kubernetes, kube-system/cilium`. */
function listWork({ hostnames, upgradesKubernetes, releases, objects, ...waiting }: Waiting) {
  const doubt = waiting.areReleasesUnchecked ? " (if it restarts pods)" : "";
  return [
    abbreviate(hostnames),
    upgradesKubernetes && "the upgrade of Kubernetes",
    ...releases.map((name) => name + doubt),
    abbreviate(objects),
  ]
    .filter(Boolean)
    .join(", ");
}

const timeOf = ({ opensAt }: Waiting) => formatOpening(new Date(opensAt * 1000));

/** The line of a plan. */
export const describeWaiting = (waiting: Waiting) =>
  `The next maintenance window opens at ${timeOf(waiting)}. ` +
  `A CI job leaves this until then: ${listWork(waiting)}.`;

/** The line that ends a CI job. */
export const describeLeftWork = (waiting: Waiting) =>
  `Waiting for the maintenance window at ${timeOf(waiting)}: ${listWork(waiting)}.`;
