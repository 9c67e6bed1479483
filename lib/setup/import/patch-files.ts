/** Splits the documents of each layer into files, one for each topic. */
import { dirname } from "node:path";
import { Document, isPair, isScalar, visit } from "yaml";
import { type ParsedPatch, type Patch, patchFoldersOf } from "../../config/machines/patches.ts";
import type { Cluster } from "../../config/schema.ts";
import { kubernetesVersionPlaceholder } from "../../config/secrets/placeholders.ts";
import { deploysCni } from "../../machine-config/addons.ts";
import {
  defaultForm,
  documentWith,
  formsOf,
  mergeDocuments,
  settingUsagesIn,
  twoFormSettings,
  valueInDocument,
} from "../../machine-config/forms.ts";
import { isCustomInstaller } from "../../machine-config/installer.ts";
import { imageSettings, versionOfImage } from "../../machine-config/kubernetes-images.ts";
import { factAbout, pathOf, pathsOf } from "../../machine-config/lookup.ts";
import { documentId } from "../../machine-config/parse.ts";
import { readSetting } from "../../machine-config/read.ts";
import { type SettingName, settings } from "../../machine-config/settings.ts";
import { valueAt } from "../../util/values.ts";
import { withoutAnchors } from "../../util/yaml.ts";
import type { ComparedNode, Layer } from "./layers.ts";

/** Starts each comment that the import writes, to tell it from the user's. */
export const generatedTag = "[import]";

/** The header comments of clear.yaml and forms.yaml, which sort and apply before the topics. */
const headers: Readonly<Record<string, string>> = {
  clear: "Talos would merge these values with the ones in the next files, not replace them.",
  forms: "Selects the legacy key or the document for these settings, and keeps their defaults.",
};

/**
 * Returns the generated patch files, with paths relative to the patches folder.
 *
 * @param reused - The stack's other patches.
 */
export function patchFiles(
  layers: readonly Layer[],
  cluster: Cluster,
  reused: readonly ParsedPatch[],
): Patch[] {
  const written = new Map<string, readonly unknown[]>();
  return layers.flatMap((layer) => {
    const documents = layer.documents.map((document) =>
      withoutInstaller(unpinImages(document, cluster.kubernetesVersion)),
    );
    const neighbors = reused.filter(({ file }) => dirname(file) === layer.folder);
    const all = [...neighbors.flatMap((patch) => patch.documents), ...documents];
    written.set(layer.folder, all);
    const selectors = formSelectors(layer, written, cluster.talosContract);
    written.set(layer.folder, [...selectors, ...all]);
    const fileOf = (name: string): string => {
      const file = `${layer.folder}/${name}.yaml`;
      return neighbors.some((patch) => patch.file === file) ? fileOf(`${name}_imported`) : file;
    };

    const byName: Record<string, readonly object[] | undefined> = {
      clear: layer.resets,
      forms: selectors,
      ...byFile(layer.folder, documents),
    };
    return Object.keys(byName)
      .filter((name) => byName[name]?.length)
      .sort()
      .map((name) => ({
        file: fileOf(name),
        text:
          (headers[name] ? `# ${generatedTag} ${headers[name]}\n` : "") +
          encode(byName[name] ?? [], headers[name] ? undefined : layer.members),
      }));
  });
}

/** Below this many lines, a node's or group's layer is easier to read as one file. */
const linesWorthSplitting = 30;

/** An inline manifest with more lines than this would bury the other settings of its file. */
const linesWorthOwnFile = 100;

/** Returns a layer's documents by the name of their file. */
function byFile(folder: string, documents: readonly object[]) {
  const parts = documents.flatMap(splitManifests);
  const manifests = parts.filter((part) => manifestNameIn(part) !== undefined);
  const isLarge = (part: object) => encode([part]).split("\n").length > linesWorthOwnFile;
  if (!manifests.some(isLarge)) return byTopic(folder, documents);

  // The small ones move too, because the files' numbers keep the manifests in order.
  const digits = String(manifests.length).length;
  const files = manifests.map((part, index) => {
    const number = manifests.length > 1 ? String(index + 1).padStart(digits, "0") : "";
    const name = ["manifest", number, manifestNameIn(part)].filter(Boolean).join("-");
    return [name.replace(/[^\w-]+/g, "-"), [part]];
  });
  const others = parts.filter((part) => !manifests.includes(part));
  return { ...byTopic(folder, others), ...Object.fromEntries(files) };
}

const [manifestRoot = "", manifestKey = ""] = pathOf("inlineManifests", "legacy").split(".");

/** Splits the legacy document into one for each of its inline manifests, and one for the rest. */
function splitManifests(document: object): object[] {
  const list = valueAt(document, manifestRoot, manifestKey);
  if (!Array.isArray(list)) return [document];
  const { [manifestRoot]: section, ...otherSections } = document as Record<string, object>;
  const { [manifestKey]: _, ...otherKeys } = section as Record<string, unknown>;
  const hasOtherKeys = Object.keys(otherKeys).length > 0;
  return [
    { ...otherSections, ...(hasOtherKeys && { [manifestRoot]: otherKeys }) },
    ...list.map((item) => ({ [manifestRoot]: { [manifestKey]: [item] } })),
  ];
}

/** Returns the name of the inline manifest in a result of {@link splitManifests}, if it has one. */
function manifestNameIn(part: object): unknown {
  if (valueInDocument(part, pathOf("inlineManifests", "document"))) return valueAt(part, "name");
  const list = valueAt(part, manifestRoot, manifestKey);
  return Array.isArray(list) ? valueAt(list[0], "name") : undefined;
}

function byTopic(folder: string, documents: readonly object[]) {
  const topics = Object.groupBy(documents.flatMap(splitSections), topicOf);
  const isShort = encode(documents).split("\n").length < linesWorthSplitting;
  const isCombined = folder.includes("/") && isShort && Object.keys(topics).length > 1;
  return isCombined ? { settings: documents } : topics;
}

/** Removes the installer image that the stack file sets from a section that is written whole. */
function withoutInstaller(document: object): object {
  const copy = structuredClone(document);
  for (const path of pathsOf("installerImage")) {
    const image = valueInDocument(copy, path);
    if (typeof image !== "string" || isCustomInstaller(image)) continue;
    const [, section = "", key = ""] = /^(.*)\.(\w+)$/.exec(path) ?? [];
    Reflect.deleteProperty(valueInDocument(copy, section) as object, key);
  }
  return copy;
}

/**
 * Returns the content of a layer's forms.yaml. An empty legacy key or document makes phoebe render
 * a setting in that form. One is needed where the other patches would leave the wrong form.
 */
function formSelectors(
  { folder, members }: Layer,
  written: ReadonlyMap<string, readonly unknown[]>,
  contract: string,
): object[] {
  const [first] = members;
  // A group's members may have different roles and other groups, so their own layers select.
  if (!first || folder.startsWith("groups/")) return [];
  const selected = formsOf(
    settingUsagesIn(patchFoldersOf(first).flatMap((layer) => written.get(layer) ?? [])),
  );
  const isControlPlaneLayer = folder !== "global" && first.role === "controlplane";

  return twoFormSettings.flatMap((name) => {
    const form = first.formOf(name);
    const isShared = members.every(({ formOf }: ComparedNode) => formOf(name) === form);
    if (!isShared || form === (selected[name] ?? defaultForm(name, contract))) return [];
    if (settings[name].forms.controlPlaneOnly && !isControlPlaneLayer) return [];
    // This document has no defaults, so a later layer writes it in full.
    if (name === "discovery" && form === "document") return [];
    return documentWith(pathOf(name, form), null);
  });
}

/**
 * Replaces the version in Kubernetes image tags with a placeholder, so that images from a custom
 * registry follow `kubernetesVersion`. Images that are pinned by digest stay unchanged.
 */
function unpinImages(document: object, version: string): object {
  const overrides = Object.values(imageSettings)
    .flatMap((name) => pathsOf(name))
    .flatMap((path) => {
      const image = String(valueInDocument(document, path));
      if (versionOfImage(image) !== version || image.includes("@")) return [];
      return documentWith(path, image.replace(`:${version}`, `:${kubernetesVersionPlaceholder}`));
    });
  return mergeDocuments([document, ...overrides])[0] as object;
}

const machineSection = pathOf("machineSection", "legacy");

/** Splits the legacy document into one for each section, such as `machine.kubelet`. */
function splitSections(document: object): object[] {
  if ("kind" in document) return [document];
  return Object.entries(document).flatMap(([root, content]) =>
    root === machineSection
      ? Object.entries(content).map(([key, value]) => ({ [root]: { [key]: value } }))
      : { [root]: content },
  );
}

function topicOf(document: object): string {
  const section = [
    ...Object.keys(document),
    ...Object.keys(valueAt(document, machineSection) ?? {}),
  ];
  return factAbout("kind" in document ? [String(document.kind)] : section, "topic") ?? "machine";
}

/**
 * Encodes documents as YAML, sorted by kind so that importing again gives a short diff. Documents
 * of the same kind keep their order, which can matter to Talos.
 *
 * @param members - The nodes that get the documents. If given, what may surprise gets a comment.
 */
function encode(documents: readonly object[], members?: Layer["members"]): string {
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
