/** Refuses an image or a reboot after which a node's extensions would not work. */

import {
  extensionsIn,
  findMixedNvidiaBranches,
  withImageSettings,
} from "../../machine-config/extensions.ts";
import { mayDriveNetworkCard } from "../../machine-config/image-traits.ts";
import { oneLine } from "../../util/lines.ts";
import { truncate } from "../../util/redact.ts";
import { adviseOnExtensions } from "../health/extension-advice.ts";
import { quoteFault } from "../health/facts.ts";
import { withoutAllowed } from "../health/faults.ts";
import { isWaitingExtension } from "../model/conditions.ts";
import type { NodeSpec } from "../model/declared.ts";
import { type Finding, refusal, warning } from "../model/finding.ts";
import { missingDocumentConditions } from "../observe/extensions.ts";
import { type ConfiguredNode, isObservedBroken } from "../observe/observe.ts";
import { edit } from "../stop/remedy.ts";

/** Refuses a new image whose NVIDIA extensions cannot work together. */
export function checkNvidiaBranches({ schematic }: NodeSpec): Finding[] {
  const mixed = findMixedNvidiaBranches(schematic);
  if (mixed.length === 0) return [];
  return [
    refusal(
      "nvidia-branches",
      `its schematic has NVIDIA extensions of different branches: ${mixed.join(", ")}`,
      edit("Use only those that end in -lts, or only those that end in -production."),
    ),
  ];
}

/**
 * Warns of the boot medium's extensions that a new machine loses, and refuses to install it without
 * one that its network may need. It could then not be reached for a correction.
 *
 * @param booted - The YAML of the boot medium's schematic. The machine can report any text.
 */
export function checkLostExtensions({ schematic }: NodeSpec, booted: string): Finding[] {
  const declared = extensionsIn(schematic);
  const lost = extensionsIn(booted).filter((name) => !declared.includes(name));
  if (lost.length === 0) return [];
  const show = (names: readonly string[]) => truncate(oneLine(names.join(", ")), 200);
  const notice = warning(`it has booted with extensions that its schematic lacks: ${show(lost)}`);
  const ofNetwork = lost.filter(mayDriveNetworkCard);
  if (ofNetwork.length === 0) return [notice];
  const message = `its network card may need ${show(ofNetwork)}, which only its boot medium has`;
  const advice = edit("Add that to the extensions in the node's schematic.");
  return [notice, refusal("network-extension", message, advice)];
}

/**
 * Refuses to reboot a node whose extension waits, unless the edit may end that wait. The boot would
 * not end, so the node would fail its verification, and Talos would take an upgrade back.
 */
export function checkBootEnds(
  node: NodeSpec,
  { active, schematicId, details }: ConfiguredNode,
  allow: readonly string[],
): Finding[] {
  const waiting = withoutAllowed(details?.conditions?.filter(isWaitingExtension) ?? [], allow);
  const [fault] = waiting;
  if (!fault || schematicId !== node.schematicId) return [];
  if (withImageSettings(active, node.machineConfig) !== active) return [];
  const message = `its next boot would not end: ${quoteFault(fault, [active])}`;
  return [refusal("unfinished-boot", message, ...adviseOnExtensions(waiting))];
}

/**
 * Refuses a plain reboot of a working node whose extension waits for a document. The node would fail
 * its verification, and stay cordoned. A reboot may end any other wait, such as that for a device.
 */
export function checkDocumentsExist(
  node: NodeSpec,
  machine: ConfiguredNode,
  allow: readonly string[],
): Finding[] {
  if (isObservedBroken(machine)) return [];
  const waiting = withoutAllowed(
    machine.details?.conditions?.filter(isWaitingExtension) ?? [],
    allow,
  );
  return missingDocumentConditions(node, waiting, machine.active).map(({ message }) =>
    refusal(
      "unfinished-boot",
      `its next boot would not end: ${message}`,
      ...adviseOnExtensions(waiting),
    ),
  );
}
