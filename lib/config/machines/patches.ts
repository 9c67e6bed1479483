/** Reads the user's Talos patches, and derives each node's base patch from the stack file. */

import { basename, dirname, join } from "node:path";
import {
  defaultForm,
  deletion,
  documentsWith,
  documentWith,
  type Forms,
  formsOf,
  mergeDocuments,
  type SettingValues,
  settingUsagesIn,
  type TwoFormSetting,
  valueInDocument,
} from "../../machine-config/forms.ts";
import { pathOf } from "../../machine-config/lookup.ts";
import { controlPlaneTaint } from "../../machine-config/node-metadata.ts";
import type { Form } from "../../machine-config/settings/row.ts";
import { ConfigError, didYouMean, ErrorCollector, type Problem } from "../../util/config-error.ts";
import { exists, isFolder, listFolder, readText } from "../../util/reader.ts";
import { isMapping } from "../../util/values.ts";
import { parseDocuments } from "../../util/yaml.ts";
import { replaceScalars } from "../../util/yaml-scalars.ts";
import type { Cluster, Node } from "../schema.ts";
import { withoutSopsMetadata } from "../secrets/references.ts";
import { findOverriddenValues } from "./overridden-values.ts";
import { type FileUsage, findFormProblems, findIdentityProblems } from "./patch-checks.ts";
import { PatchError } from "./patch-error.ts";

/** A strategic merge patch. */
export interface Patch {
  /** Where it comes from, for messages. */
  readonly file: string;
  readonly text: string;
  /** Only on a base patch: the form in which the user writes each setting. */
  readonly forms?: Forms;
}

/** A patch file, parsed once for all the nodes that use it. */
export interface ParsedPatch extends Patch {
  readonly documents: readonly unknown[];
  readonly usages: readonly FileUsage[];
}

/** Returns the folders of a node's patches, in merge order. */
export const patchFoldersOf = ({
  role,
  groups,
  hostname,
}: Pick<Node, "role" | "groups" | "hostname">) => [
  "global",
  role === "controlplane" ? "controller" : "worker",
  ...groups.map((name) => `groups/${name}`),
  `nodes/${hostname}`,
];

/** Returns the directories of `phoebe:patches`. */
export const patchDirectoriesOf = ({ patches = [] }: Pick<Cluster, "patches">) => [patches].flat();

/**
 * Parses one of the user's patch files. It accepts the key `$$patch`, which is how talhelper's
 * users have to write `$patch`, so that both tools can read the same file.
 *
 * @throws {ConfigError} The patch is not valid YAML.
 */
export function parsePatchFile(file: string, content: string): ParsedPatch {
  const patch = parsePatch({ file, text: withoutSopsMetadata(content) });
  if (!patch.text.includes("$$patch")) return patch;
  const text = replaceScalars(patch.text, ({ isKey, value }) =>
    isKey && value === "$$patch" ? "$patch" : undefined,
  );
  return parsePatch({ file, text });
}

/** Whether a patch says anything. talosctl refuses one in which everything is commented out. */
export const hasContent = ({ documents }: ParsedPatch) =>
  documents.some((content) => Object.keys(content ?? {}).length > 0);

/**
 * Reads each node's patches, by hostname and in merge order. The first is its base patch.
 *
 * @throws {UserError} Lists every misplaced, malformed or conflicting patch.
 */
export function readPatches(
  root: string,
  cluster: Cluster,
  installerImages: ReadonlyMap<string, string>,
): Map<string, Patch[]> {
  const directories = patchDirectoriesOf(cluster);
  const files = directories.flatMap((folder) => listPatchFiles(root, folder, cluster.nodes));
  const groups = directories.flatMap((folder) => listSubfolders(root, join(folder, "groups")));
  assertGroupsExist(cluster.nodes, groups);

  const errors = new ErrorCollector();
  const parsed = files
    .flatMap((file) => errors.collect(() => parsePatchFile(file, readText(root, file))) ?? [])
    .filter(hasContent);
  const byFolder = Map.groupBy(parsed, ({ file }) => dirname(file));

  const patches = cluster.nodes.map((node): [string, Patch[]] => {
    const layered = patchFoldersOf(node).flatMap((layer) =>
      directories.flatMap((folder) => byFolder.get(join(folder, layer)) ?? []).sort(byName),
    );
    const image = installerImages.get(node.hostname) ?? "";
    return [
      node.hostname,
      errors.collect(() => withBasePatch(cluster, node, image, layered)) ?? [],
    ];
  });
  errors.throwIfAny();
  return new Map(patches);
}

const byName = (a: Patch, b: Patch) =>
  Number(basename(a.file) > basename(b.file)) - Number(basename(a.file) < basename(b.file));

/** Lists the patches in a directory that apply to a declared node, relative to the project. */
function listPatchFiles(root: string, folder: string, nodes: readonly Node[]): string[] {
  if (!exists(join(root, folder))) {
    throw new ConfigError("configuration", [
      { path: "patches", value: folder, detail: "there is no such folder" },
    ]);
  }
  const files = listTree(root, folder)
    .filter((file) => /\.(ya?ml|json)$/.test(file))
    .sort();
  const layers = [...new Set([...nodes.flatMap(patchFoldersOf), "worker"])];

  const problems = files.flatMap((file): Problem[] => {
    const [path, layer] = [join(folder, file), dirname(file)];
    if (file.endsWith(".json")) return [{ path, detail: "a patch must be a YAML file" }];
    // Allow folders that no node uses: an entry may be commented out during a repair.
    if (layers.includes(layer) || /^(nodes|groups)\/[^/]+$/.test(layer)) return [];
    const hint = didYouMean(layer, layers, `; use one of ${layers.join(", ")}`);
    return [{ path, detail: `no node takes patches from this folder${hint}` }];
  });
  if (problems.length > 0) throw new ConfigError("patches", problems);
  return files.filter((file) => layers.includes(dirname(file))).map((file) => join(folder, file));
}

/** Refuses a group without a folder, because a misspelled name would silently remove patches. */
function assertGroupsExist(nodes: readonly Node[], folders: readonly string[]): void {
  const problems = nodes.flatMap(({ groups }, index) =>
    groups
      .filter((name) => !folders.includes(name))
      .map((name) => ({
        path: `nodes[${index}].groups`,
        value: name,
        detail: `has no folder groups/${name}/ in phoebe:patches${didYouMean(name, folders)}`,
      })),
  );
  if (problems.length > 0) throw new ConfigError("configuration", problems);
}

const listSubfolders = (root: string, folder: string) =>
  exists(join(root, folder)) ? listFolder(root, folder).map(({ name }) => name) : [];

/** Lists everything below a folder, by relative path. */
export function listTree(root: string, folder: string, depth = 1): string[] {
  return listFolder(root, folder).flatMap((entry) => {
    const path = join(folder, entry.name);
    // A layer may be a link to another. Deeper links are not followed, so a cycle of links ends.
    const descends =
      entry.isSymbolicLink() && depth <= 2 ? isFolder(root, path) : entry.isDirectory();
    const below = descends ? listTree(root, path, depth + 1) : [];
    return [entry.name, ...below.map((name) => join(entry.name, name))];
  });
}

/**
 * Parses a patch, and lists the settings that it writes, with their forms.
 *
 * @throws {ConfigError} The patch is not valid YAML.
 */
export function parsePatch({ file, text }: Patch): ParsedPatch {
  const documents = parseDocuments(file, text).map(({ content }) => content);
  return {
    file,
    text,
    documents,
    usages: settingUsagesIn(documents).map((usage) => ({ ...usage, file })),
  };
}

/** Returns the first key or document with which the user's patches select a setting's form. */
export function findFormCause(patches: readonly Patch[], setting: TwoFormSetting) {
  const [base, ...own] = patches;
  const usage = own
    .flatMap((patch) => parsePatch(patch).usages)
    .find(
      ({ name, form, isDeletion }) =>
        name === setting && form === base?.forms?.[setting] && !isDeletion,
    );
  if (!usage) return undefined;
  const { file, form, path, value } = usage;
  const [key] = form === "legacy" && isMapping(value) ? Object.keys(value) : [];
  return { file, path: key ? `${path}.${key}` : path };
}

/** Warns of patches that are not read: templates, and those of undeclared nodes and groups. */
export const patchWarnings = (root: string, cluster: Cluster): Problem[] =>
  patchDirectoriesOf(cluster).flatMap((folder) => findUnread(root, folder, cluster.nodes));

function findUnread(root: string, patches: string, nodes: readonly Node[]): Problem[] {
  const findUnused = (folder: string, declared: readonly string[], problem: string) =>
    listSubfolders(root, join(patches, folder))
      .filter((name) => !declared.includes(name))
      .map((name) => ({
        path: join(patches, folder, name),
        detail: `${problem} ${name}${didYouMean(name, declared)}`,
      }));
  const hostnames = nodes.map(({ hostname }) => hostname);
  const groups = nodes.flatMap((node) => node.groups);
  const templates = listTree(root, patches).filter((file) => /\.ya?ml\.(tpl|tmpl|j2)$/.test(file));
  return [
    ...templates.map((file) => ({
      path: join(patches, file),
      detail: "is not read, because phoebe has no templates. Write its result into a .yaml file",
    })),
    ...findUnused("nodes", hostnames, "no node is called"),
    ...findUnused("groups", groups, "no node is in the group"),
  ];
}

/**
 * Prepends a node's base patch. It writes each setting in the same form as the user's patches.
 *
 * @throws {PatchError} The patches conflict with each other or with the stack file.
 */
export function withBasePatch(
  cluster: Cluster,
  node: Node,
  installerImage: string,
  patches: readonly ParsedPatch[],
): Patch[] {
  const usages = [...installDiskUsages(node), ...patches.flatMap((patch) => patch.usages)];
  const { talosVersion } = { ...cluster, ...node };
  const problems = [
    ...findIdentityProblems(node, patches),
    ...findOverriddenValues(patches, patchDirectoriesOf(cluster)),
    ...findFormProblems(usages, talosVersion),
  ];
  if (problems.length > 0) throw new PatchError(problems);
  return [
    basePatch(cluster, node, installerImage, formsOf(usages)),
    ...patches,
    ...keepInstallDisk(node, patches),
  ];
}

/**
 * Returns a final patch that sets the install disk again, if one is needed. Talos erases the disk
 * selector when it merges an UnattendedInstallConfig that has none.
 */
function keepInstallDisk(
  { hostname, installDisk }: Node,
  patches: readonly ParsedPatch[],
): Patch[] {
  const kind = pathOf("install", "document");
  const usages = patches.flatMap((patch) => patch.usages).filter(({ path }) => path === kind);
  if (usages.at(-1)?.isDeletion ?? true) return [];

  const path = pathOf("installDiskSelector", "document");
  const patched = usages.map(({ value }) => valueInDocument(value, path)).findLast(Boolean);
  const text = patchText([documentWith(path, patched ?? diskExpression(installDisk))]);
  return [{ file: `the installDisk of ${hostname}`, text }];
}

/**
 * Returns the form of the install section that a node's `installDisk` requires: `machine.install`
 * for a selector, and UnattendedInstallConfig for a CEL expression. A device path works in both.
 */
function installDiskUsages({ hostname, installDisk }: Node): FileUsage[] {
  if (isDevice(installDisk)) return [];
  const path = pathOf("install", typeof installDisk === "string" ? "document" : "legacy");
  const file = `the installDisk of ${hostname}`;
  return settingUsagesIn([documentWith(path, {})]).map((usage) => ({ ...usage, file }));
}

const isDevice = (disk: unknown) => typeof disk === "string" && disk.startsWith("/dev/");

/** Returns the patch that holds what the stack file declares about a node. */
export function basePatch(
  cluster: Cluster,
  node: Node,
  installerImage: string,
  forms: Forms,
): Patch {
  const documents = Object.entries(baseValues(cluster, node, installerImage)).flatMap(
    ([key, byForm]) => {
      const name = key as TwoFormSetting;
      const form = forms[name] ?? defaultForm(name, cluster.talosContract);
      return documentsWith(form, byForm[form]);
    },
  );
  const text = patchText(documents);
  return { file: `${node.hostname}'s entry in the stack file`, text, forms };
}

/** Encodes generated patch documents. JSON is valid YAML, and much faster to write. */
export const patchText = (documents: readonly object[]) =>
  mergeDocuments(documents)
    .map((document) => `${JSON.stringify(document)}\n`)
    .join("---\n");

/** What to write in each form, by the setting whose form decides between them. */
type BaseValues = Partial<Record<TwoFormSetting, Record<Form, SettingValues>>>;

/**
 * Returns the values of a node's base patch, both as legacy keys and as documents. Talos's Flannel,
 * kube-proxy and CoreDNS are off, because Helm releases replace them. They are off even without
 * apps, or handing Cilium over to Flux would install a second CNI.
 */
function baseValues(
  cluster: Cluster,
  { role, hostname, installDisk }: Node,
  installerImage: string,
): BaseValues {
  // With a selector, delete the default disk that talosctl generates.
  const disk =
    typeof installDisk === "string"
      ? { installDevice: installDisk }
      : { installDevice: deletion, installDiskSelector: installDisk };
  const common: BaseValues = {
    hostnameSource: { legacy: { hostname }, document: { automaticHostname: "off", hostname } },
    install: {
      legacy: { installerImage, ...disk },
      document: { installerImage, installDiskSelector: diskExpression(installDisk) },
    },
    podNetwork: { legacy: { cniName: "none" }, document: { cni: deletion } },
  };
  if (role === "worker") return common;
  return {
    ...common,
    ...disabledAddons,
    ...(cluster.allowSchedulingOnControlPlanes && schedulable),
  };
}

const disabledAddons: BaseValues = {
  proxy: { legacy: { proxySwitch: true }, document: { proxySwitch: false } },
  coreDns: { legacy: { coreDnsSwitch: true }, document: { coreDnsSwitch: false } },
};

const schedulable: BaseValues = {
  node: {
    legacy: { schedulingOnControlPlanes: true },
    document: { nodeTaints: { [controlPlaneTaint]: deletion } },
  },
};

/** Turns a device path into the CEL expression that selects it. */
export function diskExpression(disk: Node["installDisk"]): Node["installDisk"] {
  if (!isDevice(disk)) return disk;
  const path = JSON.stringify(disk);
  return String(disk).startsWith("/dev/disk/")
    ? `${path} in disk.symlinks`
    : `disk.dev_path == ${path}`;
}
