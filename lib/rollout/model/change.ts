/** A change to a running node, as plain data. actions/change.ts carries it out. */

import { type ConfigMode, etcdEditsIn, livePartOf } from "../../machine-config/impact.ts";
import { changesBetween } from "../../machine-config/parse.ts";
import type { Stop } from "../stop/stop.ts";
import type { Action } from "./plan.ts";

export type NodeChange =
  | UpgradeChange
  | ConfigChange
  /** `resync` is a worker's reboot after an etcd restore, which skips the drain. */
  | {
      readonly type: "reboot" | "resync";
      /** Whether the reboot may restore the node's earlier state, so that it counts as a revert. */
      readonly restores?: boolean;
    };

/** Installs the declared image, and reboots. */
export interface UpgradeChange {
  readonly type: "upgrade";
  /** The config that the node boots the image with, if that is not its active config. */
  readonly config?: string;
  /** Whether the node has further settings to get, besides the versions of Kubernetes. */
  readonly isFollowedByEdit?: boolean;
}

export interface ConfigChange {
  readonly type: "config";
  readonly config: string;
  readonly mode: ConfigMode;
  /** Whether the config restarts etcd without a reboot. So does its rollback. */
  readonly restartsEtcd?: boolean;
  readonly strategy: ApplyStrategy;
}

/** How a config reaches the node. In try mode, Talos reverts a config that is not confirmed. */
type ApplyStrategy =
  | { readonly method: "apply" | "try" | "stage-and-reboot" }
  /**
   * `livePart` is the config without the changes that need the reboot, and without etcd's settings.
   * Those are never tried, because Talos would restart etcd at the try's end, past every gate.
   */
  | { readonly method: "try-then-apply" | "try-then-reboot"; readonly livePart: string };

/** Selects how a planned config is sent to a node. */
export function configChangeOf(
  {
    mode,
    tryFirst,
    stagesLinks,
    restartsEtcd,
  }: Pick<
    Extract<Action, { type: "config" }>,
    "mode" | "tryFirst" | "stagesLinks" | "restartsEtcd"
  >,
  { active, talosVersion }: { readonly active: string; readonly talosVersion: string },
  config: string,
): ConfigChange {
  const change = (strategy: ApplyStrategy): ConfigChange => ({
    type: "config",
    config,
    mode,
    restartsEtcd,
    strategy,
  });
  const reboots = mode === "reboot";
  if (!tryFirst) return change({ method: reboots ? "stage-and-reboot" : "apply" });
  const editsEtcd = etcdEditsIn(changesBetween(active, config)).length > 0;
  if (!reboots && !editsEtcd) return change({ method: "try" });
  const livePart = livePartOf(active, config, talosVersion, stagesLinks);
  return change({ method: reboots ? "try-then-reboot" : "try-then-apply", livePart });
}

/** What a change disrupts: nothing, some services, or the whole node. */
export const disruptedBy = (change: NodeChange): ConfigMode =>
  change.type === "config" ? change.mode : "reboot";

/** The configs that a change makes active, in order. */
export function configsOf(change: NodeChange): string[] {
  if (change.type === "upgrade" && change.config) return [change.config];
  if (change.type !== "config") return [];
  const { strategy, config } = change;
  return "livePart" in strategy ? [strategy.livePart, config] : [config];
}

/** The result of a request that certainly had no effect, so the node can be uncordoned. */
export interface NotApplied {
  readonly stop: Stop;
}
