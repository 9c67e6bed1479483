/** Gives a node its new time settings before the reboot that needs them. */

import { withTimeOf } from "../../machine-config/boot-settings.ts";
import { changesBetween } from "../../machine-config/parse.ts";
import { isUnverified } from "../model/node-state.ts";
import { isObservedBroken, mayHaveJoined } from "../observe/observe.ts";
import { findReasonsInEdit } from "./reboot-reasons.ts";
import type { Situation, Stage } from "./task.ts";

/**
 * Moves an edit of the time into a stage of its own, before the node's first reboot. The node then
 * tests its new servers while it can still be rolled back, and no boot waits for a server that is
 * gone or mistyped. That is done:
 *
 * - Before an upgrade, if the node's present servers do not answer. Otherwise the image comes first.
 * - Before the rest of an edit that reboots, unless that edit is a repair, which may only work whole.
 *
 * @param planStages - Lists a node's stages without regard to the time.
 */
export function withTimeFirst(
  situation: Situation,
  planStages: (situation: Situation) => Stage[],
): Stage[] {
  const { node, machine, kubeNode } = situation;
  const stages = planStages(situation);
  const configBefore = (index: number) => stages[index - 1]?.config ?? machine.active;
  const reboots = (from: string, to: string) =>
    findReasonsInEdit(situation, { from, to, talosVersion: machine.talosVersion }).length > 0;
  const index = stages.findIndex(
    ({ type, config }, at) => type === "upgrade" || reboots(configBefore(at), config),
  );
  const stage = stages[index];
  if (!stage || !mayHaveJoined(machine)) return stages;

  const from = configBefore(index);
  const config = withTimeOf(from, stage.type === "upgrade" ? node.machineConfig : stage.config);
  const comesFirst =
    stage.type === "upgrade"
      ? machine.details?.timeFault !== undefined
      : !isUnverified(kubeNode) && !isObservedBroken(machine) && !reboots(from, config);
  if (!comesFirst || changesBetween(from, config).length === 0) return stages;

  // Plan the rest as the node's step will, once the node has that config.
  const { phase } = stage;
  const isPastRepairs = phase !== "repair";
  const rest = planStages({ ...situation, machine: { ...machine, active: config }, isPastRepairs });
  return [...stages.slice(0, index), { type: "config", phase, config }, ...rest];
}
