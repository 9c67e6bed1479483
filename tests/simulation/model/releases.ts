/** Managed Helm releases. The simulated user's `up` plays the part of Pulumi's provider. */

import type { ReleaseSpec } from "../../../lib/rollout/model/declared.ts";

/**
 * A release in the namespace `apps`. Its workloads are those whose `release` is its name. It depends
 * on the releases that are declared before it, as the starter apps do.
 */
export interface SimulatedRelease extends ReleaseSpec {
  /** What Helm does to the cluster in the next run. Absent if the release's files are applied. */
  edit?: () => unknown;
  /** Whether its edit replaces no pod. */
  keepsPods?: boolean;
  /** The version that `declareChart` has put into its files. */
  chart?: Chart;
  /** The value in its files for its DaemonSets, if it sets one. */
  maxUnavailable?: number;
}

/** The versions of a chart. With `silent`, the pods are Ready, but carry no traffic or resolve nothing. */
export const charts = { original: 1, harmless: 2, crashing: 3, silent: 4 } as const;
/** The name of a chart's version. */
export type Chart = keyof typeof charts;
