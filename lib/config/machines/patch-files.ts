/** Finds each node's patch files, and refuses those that are misnamed, misplaced or too many. */

import { basename, dirname, join } from "node:path";
import { ConfigError, didYouMean, type Problem } from "../../util/config-error.ts";
import { formatMebibytes, inputLimits } from "../../util/input-limits.ts";
import { memoize } from "../../util/memoize.ts";
import { exists, listFolder, listTree, sizeOf } from "../../util/reader.ts";
import type { Cluster, Node } from "../schema.ts";
import { adviseRenaming, refuseUnread } from "../unread-files.ts";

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

/** The paths of patch files, relative to the project. */
interface PatchFiles {
  readonly all: readonly string[];
  /** By hostname, and in merge order. */
  readonly byNode: ReadonlyMap<string, readonly string[]>;
}

/**
 * Lists a stack's patch files without reading them.
 *
 * @throws {ConfigError} If a file would not be read, or a node's patches exceed a limit.
 */
export function listPatches(root: string, cluster: Cluster): PatchFiles {
  const directories = patchDirectoriesOf(cluster);
  const all = directories.flatMap((folder) => listPatchFiles(root, folder, cluster.nodes));
  const groups = directories.flatMap((folder) => listSubfolders(root, join(folder, "groups")));
  assertGroupsExist(cluster.nodes, groups);

  const byFolder = Map.groupBy(all, (file) => dirname(file));
  const filesOf = (node: Node) =>
    patchFoldersOf(node).flatMap((layer) =>
      directories.flatMap((folder) => byFolder.get(join(folder, layer)) ?? []).sort(byName),
    );
  const byNode = new Map(cluster.nodes.map((node) => [node.hostname, filesOf(node)]));
  const size = memoize((file: string) => sizeOf(root, file));
  for (const [hostname, files] of byNode) assertWithinLimits(hostname, files, size);
  return { all, byNode };
}

function assertWithinLimits(
  hostname: string,
  files: readonly string[],
  size: (file: string) => number,
): void {
  const { patchesPerNode, patchBytesPerNode } = inputLimits;
  const refuse = (detail: string) => new ConfigError("patches", [{ path: hostname, detail }]);
  if (files.length > patchesPerNode)
    throw refuse(`has ${files.length} patches, and the limit is ${patchesPerNode}. Combine some`);
  if (files.reduce((sum, file) => sum + size(file), 0) <= patchBytesPerNode) return;
  const [largest] = files.toSorted((a, b) => size(b) - size(a));
  throw refuse(
    `its patches are larger than ${formatMebibytes(patchBytesPerNode)}. The largest is ` +
      `${largest}. Move large manifests to an app`,
  );
}

/** Matches a template for another tool. Its result may be a patch beside it. */
const template = /\.ya?ml\.(tpl|tmpl|gotmpl|optpl|j2)$/;

const byName = (a: string, b: string) =>
  Number(basename(a) > basename(b)) - Number(basename(a) < basename(b));

/** Lists the patches in a directory that apply to a declared node, relative to the project. */
function listPatchFiles(root: string, folder: string, nodes: readonly Node[]): string[] {
  if (!exists(join(root, folder))) {
    throw new ConfigError("configuration", [
      { path: "patches", value: folder, detail: "there is no such folder" },
    ]);
  }
  const tree = listTree(root, folder).sort();
  const isNamedWell = (file: string) => /\.(ya?ml|json)$/.test(file);
  const files = tree.filter(isNamedWell);
  const layers = [...new Set([...nodes.flatMap(patchFoldersOf), "worker"])];

  const problems = files.flatMap((file): Problem[] => {
    const [path, layer] = [join(folder, file), dirname(file)];
    if (file.endsWith(".json")) return [{ path, detail: "a patch must be a YAML file" }];
    if (layers.includes(layer)) return [];
    if (layers.includes(layer.toLowerCase()))
      return [
        { path, detail: `is not read. Its folder must be ${layer.toLowerCase()}, in lowercase` },
      ];
    // Allow folders that no node uses: an entry may be commented out during a repair.
    if (/^(nodes|groups)\/[^/]+$/.test(layer)) return [];
    const hint = didYouMean(layer, layers, `; use one of ${layers.join(", ")}`);
    return [{ path, detail: `no node takes patches from this folder${hint}` }];
  });
  if (problems.length > 0) throw new ConfigError("patches", problems);
  const unread = tree
    .filter((file) => !isNamedWell(file) && !template.test(file))
    .map((file) => join(folder, file))
    .map((path) => ({
      path,
      advice: `${adviseRenaming(root, path)}, or move it out of ${folder}`,
    }));
  refuseUnread(root, "patches", unread);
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
  const templates = listTree(root, patches).filter((file) => template.test(file));
  return [
    ...templates.map((file) => ({
      path: join(patches, file),
      detail: "is not read, because phoebe has no templates. Write its result into a .yaml file",
    })),
    ...findUnused("nodes", hostnames, "no node is called"),
    ...findUnused("groups", groups, "no node is in the group"),
  ];
}
