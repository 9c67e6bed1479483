/** Writes an import's patch documents as YAML, with comments on the lines that may surprise. */
import { Document, isPair, isScalar, visit } from "yaml";
import { generatedTag } from "../../config/machines/overridden-values.ts";
import { deploysCni } from "../../machine-config/addons.ts";
import { mergeDocuments } from "../../machine-config/forms.ts";
import { pathOf, pathsOf } from "../../machine-config/lookup.ts";
import { documentId } from "../../machine-config/parse.ts";
import { readSetting } from "../../machine-config/read.ts";
import type { SettingName } from "../../machine-config/settings.ts";
import { withoutAnchors } from "../../util/yaml.ts";
import type { Layer } from "./layers.ts";

/**
 * Encodes documents as YAML, sorted by kind so that importing again gives a short diff. Documents
 * of the same kind keep their order, which can matter to Talos.
 *
 * @param members - The nodes that get the documents. If given, what may surprise gets a comment.
 */
export function encodePatch(documents: readonly object[], members?: Layer["members"]): string {
  const kindOf = (document: object) => documentId(document).replace(/ .*/, "");
  return mergeDocuments(documents)
    .sort((a, b) => kindOf(a).localeCompare(kindOf(b), "en"))
    .map((document) => encodeDocument(document, members))
    .join("---\n");
}

/** What it means to delete a value that phoebe's base patch sets, by the settings that hold it. */
const deletionEffects: readonly [readonly SettingName[], string][] = [
  [["coreDns", "coreDnsSwitch"], "Keeps Talos's CoreDNS on, which phoebe turns off by default."],
  [["proxy", "proxySwitch"], "Keeps Talos's kube-proxy on, which phoebe turns off by default."],
  [["hostname"], "The imported config sets no hostname, so the stack file's is not applied."],
  [["install"], "The imported config has no install section, so installDisk has no effect."],
];

const explanations = {
  flannel: "Keeps Talos's Flannel on, which phoebe turns off by default.",
  deletion: "Talos's defaults or an earlier patch set this, and the imported config does not.",
  device: "Unused while installDisk is a selector. It would override a device there.",
};

function explainDeletion(path: string, members: Layer["members"]): string {
  const isPath = (name: SettingName) => pathsOf(name).includes(path);
  // Only the control plane's configs decide on the CNI.
  const hasFlannel = members.some(
    ({ role, wanted }) =>
      role === "controlplane" && deploysCni(wanted) && readSetting(wanted, "cniName") !== "custom",
  );
  // Deleting Flannel's document turns Flannel off, unlike deleting its legacy key.
  if (hasFlannel && [pathOf("cni", "legacy"), pathOf("cniName", "legacy")].includes(path))
    return explanations.flannel;
  const [, effect] = deletionEffects.find(([names]) => names.some(isPath)) ?? [];
  return effect ?? explanations.deletion;
}

/** Adds a comment to the device that talosctl generates, and that stays beside a disk selector. */
function explainUnusedDevice(document: Document, members: Layer["members"]): void {
  const device = document.getIn(pathOf("installDevice", "legacy").split("."), true);
  if (isScalar(device) && members.every(({ wanted }) => readSetting(wanted, "installDiskSelector")))
    device.comment = ` ${generatedTag} ${explanations.device}`;
}

function encodeDocument(content: object, members?: Layer["members"]): string {
  // Go reads some plain scalars as YAML 1.1 does, such as 1_000 and 2026-01-02.
  const document = new Document(content, { ...withoutAnchors, compat: "yaml-1.1" });
  if (members) explainUnusedDevice(document, members);
  visit(document, {
    Map(_, map, ancestors) {
      if (!members || map.get("$patch") !== "delete") return;
      const keys = ancestors.filter(isPair).map(({ key }) => String(key));
      const path = [...("kind" in content ? [String(content.kind)] : []), ...keys].join(".");
      const parent = ancestors.at(-1);
      const comment = `${generatedTag} ${explainDeletion(path, members)}`;
      if (isPair(parent) && isScalar(parent.key)) parent.key.commentBefore = ` ${comment}`;
      else map.commentBefore = ` ${comment}`;
    },
    Pair(_, { key, value }) {
      const isFileMode = isScalar(key) && (key.value === "permissions" || key.value === "mode");
      if (isFileMode && isScalar(value) && typeof value.value === "number") value.format = "OCT";
    },
  });
  return document.toString({ lineWidth: 0 });
}
