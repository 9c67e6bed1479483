/** Refuses an image with which a node's extensions would not work. */

import { extensionsIn, findMixedNvidiaBranches } from "../../machine-config/extensions.ts";
import { mayDriveNetworkCard } from "../../machine-config/image-traits.ts";
import { oneLine } from "../../util/lines.ts";
import { truncate } from "../../util/redact.ts";
import type { NodeSpec } from "../model/declared.ts";
import { type Finding, refusal, warning } from "../model/finding.ts";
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
