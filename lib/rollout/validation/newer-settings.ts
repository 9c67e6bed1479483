/** Refuses to give a node a Talos that is too old for its declared config. */

import { findNewerSettings } from "../../machine-config/newer-settings.ts";
import type { NodeSpec } from "../model/declared.ts";
import { type Finding, refusal } from "../model/finding.ts";
import { edit } from "../stop/remedy.ts";

/** Checks a node's config before an installation or an upgrade, when its Talos cannot be asked yet. */
export function checkDeclaredSettings({ machineConfig, talosVersion }: NodeSpec): Finding[] {
  const paths = findNewerSettings(machineConfig, talosVersion);
  if (paths.length === 0) return [];
  const message = `Talos ${talosVersion} does not know ${paths.join(", ")}, and would not load the config`;
  const advice = edit("Remove that from the patches, or raise talosVersion.");
  return [refusal("rejected-config", message, advice)];
}
