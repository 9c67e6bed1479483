/** Reads the user's Talos patches, and derives each node's base patch from the stack file. */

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
import { ErrorCollector } from "../../util/config-error.ts";
import { readText } from "../../util/reader.ts";
import { isMapping } from "../../util/values.ts";
import { parseDocuments } from "../../util/yaml.ts";
import { replaceScalars } from "../../util/yaml-scalars.ts";
import type { Cluster, Node } from "../schema.ts";
import { withoutSopsMetadata } from "../secrets/references.ts";
import { findOverriddenValues } from "./overridden-values.ts";
import { type FileUsage, findFormProblems, findIdentityProblems } from "./patch-checks.ts";
import { PatchError } from "./patch-error.ts";
import { listPatches, patchDirectoriesOf } from "./patch-files.ts";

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
  const { all, byNode } = listPatches(root, cluster);
  const errors = new ErrorCollector();
  const parsed = new Map(
    all.map((file) => [file, errors.collect(() => readPatchFile(root, file))]),
  );

  const patches = cluster.nodes.map((node): [string, Patch[]] => {
    const layered = (byNode.get(node.hostname) ?? [])
      .flatMap((file) => parsed.get(file) ?? [])
      .filter(hasContent);
    const image = installerImages.get(node.hostname) ?? "";
    return [
      node.hostname,
      errors.collect(() => withBasePatch(cluster, node, image, layered)) ?? [],
    ];
  });
  errors.throwIfAny();
  return new Map(patches);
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

function readPatchFile(root: string, file: string): ParsedPatch {
  const patch = parsePatchFile(file, readText(root, file));
  if (patch.documents.every((content) => typeof content === "object")) return patch;
  const detail =
    "expected a mapping, such as machine: {…}. If this should be a symbolic link, check it out " +
    "again with git's core.symlinks";
  throw new PatchError([{ path: file, detail }]);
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
