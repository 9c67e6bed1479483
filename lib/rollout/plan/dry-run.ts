/**
 * Lets the nodes validate their new configs before any node changes. talosctl has validated those
 * configs too, but it may be newer than a node's Talos, and so know more documents.
 */

import { changesBetween } from "../../machine-config/parse.ts";
import { minorOf } from "../../util/versions.ts";
import type { NodeSpec } from "../model/declared.ts";
import { aboutNodes, type Finding, prevents, refusal } from "../model/finding.ts";
import type { Observed } from "../observe/observe.ts";
import { edit } from "../stop/remedy.ts";
import type { PlannedNode } from "./node.ts";

/** A node's answer to the dry run of its declared config. */
export interface RejectedConfig {
  readonly hostname: string;
  /** Talos's error, without secrets. */
  readonly reason: string;
  /** Set if the error is talosctl's, about the config with which the node boots its next Talos. */
  readonly isAtUpgrade?: true;
}

/** Selects the nodes that get an edit, and keep their minor version of Talos. */
export function selectForDryRun(planned: readonly PlannedNode[], observed: Observed): NodeSpec[] {
  return planned.flatMap(({ node, tasks, findings }) => {
    const machine = observed.nodes.get(node.hostname);
    if (machine?.state !== "configured" || findings.some(prevents)) return [];
    const isEdited = tasks.some(
      ({ action }) =>
        "changes" in action && action.changes?.some(({ effect }) => effect !== "version"),
    );
    // Up to Talos 1.13, a dry run would keep a config in try mode from being reverted.
    const mayBeTrying = changesBetween(machine.active, machine.persisted).length > 0;
    const keepsMinor = minorOf(machine.talosVersion) === minorOf(node.talosVersion);
    return isEdited && keepsMinor && !mayBeTrying ? node : [];
  });
}

function refuseConfig({ reason, isAtUpgrade }: RejectedConfig): Finding {
  if (isAtUpgrade)
    return refusal(
      "rejected-config",
      `it would boot the new Talos before it gets its edit, and ${reason}`,
      edit("Correct the config in a separate run, before you change talosVersion."),
    );
  return refusal(
    "rejected-config",
    `its Talos rejects the new config: ${reason}`,
    edit("Correct the patch. If it needs a newer Talos, upgrade the node first."),
  );
}

/** Returns one refusal for each distinct reason. */
export const refuseRejectedConfigs = (rejected: readonly RejectedConfig[] = []): Finding[] =>
  [...Map.groupBy(rejected, ({ reason }) => reason).values()].map((nodes) =>
    aboutNodes(
      nodes.map(({ hostname }) => hostname),
      refuseConfig(nodes[0] as RejectedConfig),
    ),
  );
