/** Keeps Talos's default for KubePrism from breaking a cluster whose patches use legacy keys. */

import { documentsWith } from "../../machine-config/forms.ts";
import { factAbout, pathOf, splitPath } from "../../machine-config/lookup.ts";
import { minorOf } from "../../util/versions.ts";
import type { Cluster } from "../schema.ts";
import { type Patch, patchText } from "./patches.ts";

const generatedSince = factAbout(splitPath(pathOf("kubePrismReadinessCheck", "document")), "since");

/**
 * Returns a patch that turns off a node's readiness check, if talosctl generates that check and an
 * API server is in the legacy form, which refuses it (machine-config/kubeprism.ts). A worker needs
 * the patch too, whichever forms its own patches use.
 *
 * @param patches - By hostname. A node's first is its base patch.
 */
export function disableReadinessCheck(
  { talosContract, nodes }: Pick<Cluster, "talosContract" | "nodes">,
  patches: ReadonlyMap<string, readonly Patch[]>,
  hostname: string,
): Patch[] {
  const formsOn = (name: string) => patches.get(name)?.[0]?.forms ?? {};
  const isGenerated =
    minorOf(talosContract) >= minorOf(generatedSince as string) &&
    formsOn(hostname).kubePrism !== "legacy";
  const isRefused = nodes.some(
    (node) => node.role === "controlplane" && formsOn(node.hostname).apiServer === "legacy",
  );
  if (!isGenerated || !isRefused) return [];
  const text = patchText(documentsWith("document", { kubePrismReadinessCheck: false }));
  return [{ file: "Talos's defaults", text }];
}
