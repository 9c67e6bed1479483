/**
 * Finds the repository's patch files that account for a part of the imported configs, so that the
 * stack keeps their names and comments. The comparison here is only an estimate, because Talos
 * re-encodes values. Rendering the configs decides whether a file stays.
 */
import { basename, dirname, relative } from "node:path";
import { type Document, isMap, parseAllDocuments, visit } from "yaml";
import { shortName } from "../../config/machines/patch-checks.ts";
import { patchFoldersOf } from "../../config/machines/patch-files.ts";
import {
  hasContent,
  type ParsedPatch,
  parsePatch,
  parsePatchFile,
} from "../../config/machines/patches.ts";
import { holdsClusterSecrets } from "../../config/secrets/detection.ts";
import { referencesInPatch } from "../../config/secrets/references.ts";
import { mergeDocuments, valueInDocument } from "../../machine-config/forms.ts";
import { imageSettings } from "../../machine-config/kubernetes-images.ts";
import { pathOf, pathsOf } from "../../machine-config/lookup.ts";
import { documentId } from "../../machine-config/parse.ts";
import type { Documents } from "../../machine-config/read.ts";
import { parseDuration } from "../../util/duration.ts";
import { attempt, UserError } from "../../util/errors.ts";
import { isMapping, stringsIn, valueAt } from "../../util/values.ts";
import { replaceScalars } from "../../util/yaml-scalars.ts";
import { type Groups, nameGroups } from "./groups.ts";
import type { ComparedNode, PatchSolver, Scope } from "./layers.ts";
import { entrySettings } from "./sharing.ts";
import { type ScopedPatch, withoutExpressions } from "./talconfig.ts";

/** A file of the repository, as a patch of the new stack. `file` is relative to `patches/`. */
export interface ReusedPatch extends ParsedPatch {
  /** The original's path, relative to the project. */
  readonly source: string;
  /** The nodes that get the patch. */
  readonly hostnames: readonly string[];
  readonly byId: Documents;
}

/** A patch file whose folder in the stack has not been chosen yet. */
interface Candidate extends Omit<ReusedPatch, "hostnames"> {
  /** The folders for which the owner wrote the patch, such as `controller`. Empty if unknown. */
  readonly intended: readonly string[];
}

const patchStart = new RegExp(
  String.raw`^(${pathOf("machineSection", "legacy")}|cluster):|^apiVersion: *["']?v1alpha1\b`,
  "m",
);

/** Whether a text may be a Talos patch. Most YAML files in a repository are something else. */
export const resemblesPatch = (text: string) => patchStart.test(text) && !holdsClusterSecrets(text);

/** Returns a file's name in the stack. A template without any expression is an ordinary file. */
export const nameOfCopy = (path: string) => basename(path).replace(/(?<=\.ya?ml)\.\w+$/, "");

/** Patches, and the groups whose folders they are in. */
export interface Choice {
  readonly patches: readonly ReusedPatch[];
  readonly groups: Groups;
}

/** Adds the patches whose path says whom they are for to those that a `talconfig.yaml` lists. */
export function withScopesOfPaths(
  listed: readonly ScopedPatch[],
  files: ReadonlyMap<string, string>,
  hostnames: readonly string[],
): ScopedPatch[] {
  const others = [...files]
    .filter(([path, text]) => resemblesPatch(text) && !listed.some(({ source }) => source === path))
    .flatMap(([source, text]) => {
      const folder = guessFolder(source, hostnames);
      return folder ? { folder, source, text } : [];
    });
  return [...listed, ...others];
}

/** Returns what patches set, even if they have variables or encrypted values. */
export const scopesOf = (patches: readonly ScopedPatch[]): Scope[] =>
  patches.flatMap(({ folder, text }) =>
    // What looks like an expression may also be a part of a value.
    [...new Set([text, withoutExpressions(text)])].flatMap((each) => {
      const patch = attempt(() => parsePatchFile("a patch", each));
      return patch instanceof UserError ? [] : { folder, byId: documentsOf(patch) };
    }),
  );

const documentsOf = ({ documents }: ParsedPatch): Documents =>
  new Map(mergeDocuments(documents.filter(isMapping)).map((each) => [documentId(each), each]));

const foldersOf = (path: string, scoped: readonly ScopedPatch[]) =>
  scoped.filter(({ source }) => source === path).map(({ folder }) => folder);

/**
 * Reads a directory's patches as the stack would read them where they are.
 *
 * @param files - Each file's text by its path from the project. Undefined if git does not have it.
 * @param referenceOf - Returns the reference that stands for a secret in the imported configs.
 * @returns The patches, or else the first file that cannot be used as it is.
 */
export function readInPlace(
  directory: string,
  files: ReadonlyMap<string, string | undefined>,
  nodes: readonly ComparedNode[],
  scoped: readonly ScopedPatch[],
  referenceOf: (value: string) => string | undefined,
): Choice | { obstacle: string } {
  const read: Candidate[] = [];
  for (const [source, text] of files) {
    const file = relative(directory, source);
    const isInScope =
      file.startsWith("groups/") ||
      foldersOf(source, scoped).every((each) => each === dirname(file));
    const patch =
      isInScope && text !== undefined && attempt(() => readUnchanged(file, text, referenceOf));
    if (!patch || patch instanceof UserError) return { obstacle: source };
    if (hasContent(patch)) read.push({ ...patch, source, byId: documentsOf(patch), intended: [] });
  }

  const groups = new Map<string, readonly string[]>();
  const byFolder = Map.groupBy(read, ({ file }) => dirname(file));
  const patches = [...byFolder].flatMap(([folder, siblings]) => {
    const isGroup = folder.startsWith("groups/");
    const isMember = (node: ComparedNode) =>
      isGroup
        ? siblings.every((each) => findMembers(each, [node]).length > 0)
        : patchFoldersOf(node).includes(folder);
    const hostnames = nodes.filter(isMember).map(({ hostname }) => hostname);
    if (isGroup) groups.set(basename(folder), hostnames);
    return siblings.map((each) => ({ ...each, hostnames }));
  });
  // Rendering cannot reveal a variable in a patch that no node has yet.
  const template = patches.find(
    ({ hostnames, documents }) =>
      hostnames.length === 0 && stringsIn(documents).some((value) => /\$\{\w/.test(value)),
  );
  return template ? { obstacle: template.source } : { patches, groups };
}

/**
 * Returns undefined if a file is outside the layout, or would override the stack file.
 *
 * @throws {UserError} If a stack could not read the file.
 */
function readUnchanged(
  file: string,
  content: string,
  referenceOf: (value: string) => string | undefined,
): ParsedPatch | undefined {
  if (!/^(global|controller|worker|(nodes|groups)\/[a-z0-9-]+)\/[^/]+\.ya?ml$/.test(file))
    return undefined;
  const { text, documents } = parsePatchFile(file, content);
  referencesInPatch(file, text);
  const harmless = file.startsWith("nodes/") ? ["hostname", "automaticHostname"] : [];
  const paths = [...stackSettings, ...Object.values(imageSettings)]
    .filter((name) => !harmless.includes(name))
    .flatMap((name) => pathsOf(name));
  if (documents.some((each) => paths.some((path) => valueInDocument(each, path)))) return undefined;
  const comparable = replaceScalars(text, ({ isKey, untrimmedValue }) =>
    isKey ? undefined : referenceOf(untrimmedValue),
  );
  return parsePatch({ file, text: comparable });
}

/**
 * Chooses the files to reuse, and a folder for each.
 *
 * @param files - The repository's YAML files by path. Of two that say the same, the first is taken.
 * @param solver - Decides which values may be shared with nodes that are added later.
 * @param known.existing - The groups of an earlier import, whose names are kept.
 * @param known.inPlace - The patches that are already chosen.
 */
export function choosePatches(
  files: ReadonlyMap<string, string>,
  nodes: readonly ComparedNode[],
  solver: PatchSolver,
  known: { existing: Groups; scoped: readonly ScopedPatch[]; inPlace: Choice },
): Choice {
  const { existing, scoped, inPlace } = known;
  const all = nodes.map(({ hostname }) => hostname);
  const candidates = [...files].flatMap(
    ([path, text]) => readCandidate(path, text, all, foldersOf(path, scoped)) ?? [],
  );
  // A patch that another one contains is then found to be redundant.
  candidates.sort((a, b) => breadthOf(b) - breadthOf(a));

  const patches = [...inPlace.patches];
  const groups = new Map(inPlace.groups);
  for (const candidate of candidates) {
    const members = findMembers(candidate, nodes);
    const hostnames = members.map(({ hostname }) => hostname);
    if (hostnames.every((hostname) => isRedundant(candidate, hostname, patches))) continue;

    let folders = foldersWith(members, nodes, candidate.intended);
    if (folders.length === 0) {
      const topic = /[a-z][a-z0-9]*/.exec(candidate.file.toLowerCase())?.[0] ?? "patches";
      const named = nameGroups([{ hostnames, topic }], all, new Map([...existing, ...groups]));
      for (const name of named.keys()) groups.set(name, hostnames);
      folders = [...named.keys()].map((name) => `groups/${name}`);
    }
    const folder = folders.find((each) => solver.mayShare(each, hostnames, candidate.byId));
    const file = `${folder}/${candidate.file}`;
    if (folder && !patches.some((other) => other.file === file))
      patches.push({ ...candidate, file, hostnames });
  }
  return { patches, groups };
}

const breadthOf = ({ intended }: Candidate) =>
  intended.includes("global") ? 2 : Number(intended.length > 0);

/** Returns undefined unless the file is a patch that could belong to this cluster. */
function readCandidate(
  source: string,
  original: string,
  hostnames: readonly string[],
  intended: readonly string[],
): Candidate | undefined {
  if (!resemblesPatch(original)) return undefined;
  const file = nameOfCopy(source);
  if (!/\.ya?ml$/.test(file)) return undefined;
  try {
    // talhelper expands variables, so its users double the dollar sign.
    const text = original.replaceAll("$$patch", () => "$patch");
    const { documents } = parsePatch({ file, text });
    const valuesAt = (paths: readonly string[]) =>
      documents.flatMap((each) => paths.flatMap((path) => valueInDocument(each, path) ?? []));
    // Such a patch would keep Kubernetes at its present version.
    if (valuesAt(Object.values(imageSettings).flatMap((name) => pathsOf(name))).length > 0)
      return undefined;
    const [hostname] = valuesAt(pathsOf("hostname")).map((name) => shortName(String(name)));
    if (hostname && !hostnames.includes(hostname)) return undefined;

    const stripped = withoutStackSettings(text);
    if (stripped === undefined) return undefined;
    const patch = parsePatch({ file, text: stripped });
    const contents = patch.documents.filter((content) => content !== null);
    if (contents.length === 0 || !contents.every(isMapping)) return undefined;
    return {
      ...patch,
      source,
      byId: documentsOf(patch),
      intended: hostname ? [`nodes/${hostname}`] : intended,
    };
  } catch (error) {
    if (!(error instanceof UserError)) throw error;
    return undefined;
  }
}

/** The words by which repositories say whom a patch is for, in the name of a folder or file. */
const folderNames = {
  controller: /\b(control-?planes?|controllers?|masters?|cp)\b(?!-manager)/,
  worker: /\bworkers?\b/,
  global: /^(all|global|common)$/,
};

function guessFolder(path: string, hostnames: readonly string[]): string | undefined {
  // The closest folders say the most.
  const names = path.split("/").slice(-3).reverse().map(shortName);
  const hostname = names.find((name) => hostnames.includes(name));
  if (hostname) return `nodes/${hostname}`;
  const isCalled = (name: string) =>
    Object.entries(folderNames).flatMap(([folder, pattern]) => (pattern.test(name) ? folder : []));
  // A file in global/ is global even if it is called worker-label.yaml.
  const [file = "", ...folders] = names;
  return [...folders, file].flatMap(isCalled)[0];
}

const stackSettings = [...entrySettings, "automaticHostname", "clusterName", "endpoint"] as const;

/**
 * Removes what the stack file sets. A patch with the installer image or the disk would override
 * later edits of the stack file. A text without such settings is returned unchanged.
 *
 * @returns Undefined if the text has an alias, which may refer to a removed value.
 */
function withoutStackSettings(text: string): string | undefined {
  const documents = parseAllDocuments(text, {
    logLevel: "silent",
    uniqueKeys: false,
  }) as Document[];
  const paths = stackSettings.flatMap((name) => pathsOf(name)).map((path) => path.split("."));
  const edited = documents.filter((document) => {
    const kind = document.get("kind");
    const own = paths.flatMap(([first, ...rest]) => {
      if (kind === undefined) return [[first as string, ...rest]];
      return first === kind ? [rest] : [];
    });
    const present = own.filter((keys) => document.hasIn(keys));
    for (const keys of present) deleteWithEmptyParents(document, keys);
    return present.length > 0;
  });
  if (edited.length === 0) return text;
  if (edited.some(hasAlias)) return undefined;

  const hasSettings = (document: Document) =>
    Object.keys(document.toJS() ?? {}).some((key) => key !== "apiVersion" && key !== "kind");
  return documents
    .filter((document) => !edited.includes(document) || hasSettings(document))
    .map((document) => document.toString({ lineWidth: 0 }))
    .join("");
}

function hasAlias(document: Document): boolean {
  let isFound = false;
  visit(document, {
    Alias() {
      isFound = true;
    },
  });
  return isFound;
}

function deleteWithEmptyParents(document: Document, keys: readonly string[]): void {
  document.deleteIn(keys);
  const parentKeys = keys.slice(0, -1);
  const parent = document.getIn(parentKeys);
  if (parentKeys.length > 0 && isMap(parent) && parent.items.length === 0)
    deleteWithEmptyParents(document, parentKeys);
}

/** Returns the nodes whose configs have all that a patch says, among those that it is meant for. */
function findMembers({ byId, intended }: Candidate, nodes: readonly ComparedNode[]) {
  const isIntended = (node: ComparedNode) =>
    intended.length === 0 || patchFoldersOf(node).some((folder) => intended.includes(folder));
  const members = nodes
    .filter(isIntended)
    .filter(({ wanted, base }) =>
      [...byId].every(([id, content]) => isContained(content, wanted.get(id), base.get(id))),
    );
  // If a node overrides a global patch, a group of all the others would leave new nodes out.
  return intended.includes("global") && members.length < nodes.length ? [] : members;
}

const isRedundant = ({ byId }: Candidate, hostname: string, chosen: readonly ReusedPatch[]) =>
  chosen.some(
    (other) =>
      other.hostnames.includes(hostname) &&
      [...byId].every(([id, content]) => isContained(content, other.byId.get(id), undefined)),
  );

/**
 * Whether applying a part of a patch could have produced `wanted`.
 *
 * @param base - The value without any patch. Talos refuses to delete what does not exist.
 */
function isContained(part: unknown, wanted: unknown, base: unknown): boolean {
  if (isDeletion(part)) return isDeletion(wanted) || (wanted === undefined && base !== undefined);
  if (Array.isArray(part))
    return part.every((item) => [wanted].flat().some((other) => isContained(item, other, {})));
  if (isMapping(part)) {
    return Object.entries(part).every(
      ([key, child]) =>
        // Go reads a file mode such as 0644 as octal.
        key === "permissions" || isContained(child, valueAt(wanted, key), valueAt(base, key)),
    );
  }
  // Talos leaves out most empty values, and re-encodes numbers and durations.
  if (wanted === undefined) return !part;
  const normalize = (value: unknown) => parseDuration(String(value)) ?? String(value);
  return part === null || normalize(part) === normalize(wanted);
}

const isDeletion = (value: unknown) => valueAt(value, "$patch") === "delete";

/** Lists the folders that apply to exactly these nodes, and are intended if any folder is. */
function foldersWith(
  members: readonly ComparedNode[],
  nodes: readonly ComparedNode[],
  intended: readonly string[],
): string[] {
  const hasExactly = (folder: string) =>
    nodes.every((node) => patchFoldersOf(node).includes(folder) === members.includes(node));
  const folders = patchFoldersOf(members[0] as ComparedNode);
  return folders
    .filter((each) => intended.length === 0 || intended.includes(each))
    .filter(hasExactly);
}
