/**
 * Computes the patches that turn the default configs into the imported ones. Each value is written
 * once, in the widest layer whose nodes share it. Talos's merge rules are not modelled: where a
 * rendered config still differs, `escalate` switches to a more forceful way of writing the value.
 */
import { isDeepStrictEqual as equal } from "node:util";
import { patchFoldersOf } from "../../config/machines/patch-files.ts";
import type { Node } from "../../config/schema.ts";
import {
  deletion,
  isPartOf,
  mergeDocuments,
  type TwoFormSetting,
  twoFormSettings,
} from "../../machine-config/forms.ts";
import { factAbout, type KeyPath } from "../../machine-config/lookup.ts";
import { normalizeDocuments } from "../../machine-config/parse.ts";
import { type Documents, kindInKey, readByDocument } from "../../machine-config/read.ts";
import type { Form } from "../../machine-config/settings/row.ts";
import { diffTrees } from "../../util/diff.ts";
import { isMapping } from "../../util/values.ts";
import { type Groups, groupsOf, nameGroups, type SharedValue } from "./groups.ts";
import {
  commonStart,
  commonValue,
  hasHostname,
  isForControlPlane,
  isHardware,
  isNodeIdentity,
} from "./sharing.ts";

/** A node's imported config (`wanted`), and what the stack file alone would render (`base`). */
export interface ComparedNode extends Pick<Node, "hostname" | "role" | "groups"> {
  readonly wanted: Documents;
  readonly base: Documents;
  /** The form in which the node has a setting. */
  readonly formOf: (name: TwoFormSetting) => Form;
}

/** What one of the owner's patches sets, and the folder for whose nodes it was written. */
export interface Scope {
  readonly folder: string;
  readonly byId: Documents;
}

/** The patch documents of one folder. */
export interface Layer {
  readonly folder: string;
  readonly members: readonly ComparedNode[];
  /** Deletes values that Talos would otherwise merge with those in `documents`. */
  readonly resets: readonly object[];
  readonly documents: readonly object[];
}

/**
 * A document's ID and the keys that lead to a value, joined by newlines because keys may have dots.
 * The v1alpha1 document's ID is empty, so its paths start with a newline.
 */
type Path = string;

/** A config's leaves. A list is one leaf. */
type Leaves = Map<Path, unknown>;

/** A node while the layers are applied one after another. */
interface PatchedNode extends ComparedNode {
  readonly current: Leaves;
  readonly target: Leaves;
}

interface Edit {
  /** Each member's value before this layer. */
  readonly before: readonly unknown[];
  /** Undefined deletes the value. */
  readonly value: unknown;
}

const parentOf = (path: Path) => path.slice(0, Math.max(0, path.lastIndexOf("\n")));
const isWithin = (path: Path, outer: Path) => path === outer || path.startsWith(`${outer}\n`);

/** A document, or a section such as `machine.kubelet`: the most that a patch deletes at once. */
const isOutermost = (path: Path) => path.split("\n").length <= (path.startsWith("\n") ? 3 : 1);

const sectionOf = (path: Path): Path => (isOutermost(path) ? path : sectionOf(parentOf(path)));

/** Formats a path as `machine.kubelet.image` or `LinkConfig eth0.mtu`. */
export const toDottedPath = (path: Path) => path.trimStart().replaceAll("\n", ".");

function toKeyPath(path: Path): KeyPath {
  const [id, ...keys] = path.split("\n");
  return id ? [kindInKey(id), ...keys] : keys;
}

/** Searches for patches: call `layers`, render them, and `escalate` the `differences`. */
export class PatchSolver {
  #nodes: readonly ComparedNode[];
  readonly #futureWorker: Documents | undefined;
  readonly #scopes: readonly { folder: string; leaves: Leaves }[];
  /** Default documents that are deleted and written again, to change their position. */
  readonly #reordered: readonly string[];
  /** Paths whose whole value is written at once, instead of key by key. */
  readonly #atomic = new Set<Path>();
  /** The documents and sections that only the nodes' own layers may edit. */
  readonly #unshared = new Set<Path>();
  /** The groups' folders, in merge order. */
  #groupFolders: readonly string[] = [];
  /** How often a value did not render as wanted, by folder and path. */
  readonly #failures = new Map<string, number>();
  /** The edits of the current attempt, by folder and path. */
  readonly #edits = new Map<string, Map<Path, Edit>>();

  /** @param futureWorker - A worker's base config, if the cluster has no worker. */
  constructor(
    nodes: readonly ComparedNode[],
    futureWorker: Documents | undefined,
    scopes: readonly Scope[],
  ) {
    this.#reordered = [...new Set(nodes.flatMap(reorderedDefaults))];
    this.#nodes = nodes.map((node) => ({
      ...node,
      base: new Map([...node.base].filter(([id]) => !this.#reordered.includes(id))),
    }));
    this.#futureWorker = futureWorker;
    // Never split a non-default document between layers: a part of it may be invalid by itself.
    for (const id of nodes.flatMap(({ wanted }) => [...wanted.keys()]))
      if (!this.#nodes.some(({ base }) => base.has(id))) this.#atomic.add(id);
    this.#scopes = scopes.map(({ folder, byId }) => ({ folder, leaves: this.#leavesOf(byId) }));
  }

  /** Adds a layer for each set of nodes whose own layers would otherwise repeat a value. */
  findGroups(existing: Groups): Groups {
    this.layers();
    const edits = this.#nodes.flatMap((node) =>
      [...(this.#edits.get(`nodes/${node.hostname}`) ?? [])].map(([path, { value }]) => ({
        node,
        path,
        value,
      })),
    );
    const alike = Map.groupBy(edits, ({ path, value }) => JSON.stringify([path, value]));
    const shared = [...alike.values()].flatMap((copies): SharedValue[] => {
      const members = copies.map(({ node }) => node);
      const { path, value } = copies[0] as (typeof edits)[number];
      if (members.length < 2 || !this.#isAllowedIn("groups/", members, path, value)) return [];
      const topic = factAbout(toKeyPath(path), "topic") ?? "machine";
      return [{ hostnames: members.map(({ hostname }) => hostname), topic }];
    });

    const hostnames = this.#nodes.map(({ hostname }) => hostname);
    const groups = nameGroups(shared, hostnames, existing);
    this.#groupFolders = [...groups.keys()].map((name) => `groups/${name}`);
    this.#nodes = this.#nodes.map((node) => ({ ...node, groups: groupsOf(groups, node.hostname) }));
    return groups;
  }

  /** Lists the sections that a node's layers edit. Those that other layers edit too come first. */
  sharedSections(node: Pick<Node, "hostname" | "role" | "groups">): Path[] {
    const folders = patchFoldersOf(node);
    const sectionsWhere = (isOwn: boolean) =>
      [...this.#edits]
        .filter(([folder]) => folders.includes(folder) === isOwn)
        .flatMap(([, edits]) => [...edits.keys()].map(sectionOf));
    const [own, others] = [sectionsWhere(true), sectionsWhere(false)];
    return [...new Set([...own.filter((section) => others.includes(section)), ...own])].filter(
      (section) => !this.#unshared.has(section),
    );
  }

  /** Sets whether layers with several nodes may edit one of the `sharedSections`. */
  setSharing(section: Path, isAllowed: boolean): void {
    if (isAllowed) this.#unshared.delete(section);
    else this.#unshared.add(section);
  }

  /** Whether a patch for these nodes may be in a folder, which also applies to future nodes. */
  mayShare(folder: string, hostnames: readonly string[], patch: Documents): boolean {
    const members = this.#nodes.filter(({ hostname }) => hostnames.includes(hostname));
    const defaults = this.#leavesOf(members[0]?.base ?? new Map());
    return [...this.#leavesOf(patch)].every(
      ([path, value]) =>
        this.#isAllowedIn(folder, members, path, value) &&
        (folder !== "global" ||
          this.#suitsFutureWorker(path, { before: [defaults.get(path)], value })),
    );
  }

  /**
   * Whether the layers have to undo something that a patch sets, if that patch is already part of
   * these nodes' `base`. Appending to one of its lists undoes nothing.
   */
  contradicts(hostnames: readonly string[], patch: Documents): boolean {
    const corrected = this.#nodes
      .filter(({ hostname }) => hostnames.includes(hostname))
      .flatMap(({ base, wanted }) => {
        const target = this.#leavesOf(wanted);
        return [...this.#leavesOf(base)]
          .filter(([path, value]) => !isStartOf(value, target.get(path)))
          .map(([path]) => path);
      });
    const failed = [...this.#failures.keys()].map((key) => key.slice(key.indexOf("\n") + 1));
    return [...this.#leavesOf(patch).keys()].some((leaf) =>
      [...corrected, ...failed].some((path) => isWithin(leaf, path) || isWithin(path, leaf)),
    );
  }

  /** Returns the current attempt, in merge order. */
  layers(): Layer[] {
    const nodes = this.#nodes.map((node) => ({
      ...node,
      current: this.#leavesOf(node.base),
      target: this.#leavesOf(node.wanted),
    }));
    const folders = new Set([
      "global",
      "controller",
      "worker",
      ...this.#groupFolders,
      ...nodes.flatMap(patchFoldersOf),
    ]);
    return [...folders].map((folder) => {
      const members = nodes.filter((node) => patchFoldersOf(node).includes(folder));
      const edits = this.#applyLayer(folder, members);
      this.#edits.set(folder, edits);
      return { folder, members, ...this.#toDocuments(folder, edits) };
    });
  }

  /** Returns the paths in which rendered configs differ from the imported ones, by hostname. */
  differences(rendered: ReadonlyMap<string, Documents>): Map<string, Path[]> {
    const treeOf = (documents: Documents = new Map()) =>
      Object.fromEntries(normalizeDocuments(documents));
    const found = this.#nodes.map(({ hostname, wanted }): [string, Path[]] => {
      const differences = diffTrees(treeOf(rendered.get(hostname)), treeOf(wanted));
      return [hostname, [...new Set(differences.map(({ path }) => this.#leafOf(path)))]];
    });
    return new Map(found.filter(([, paths]) => paths.length > 0));
  }

  /**
   * Selects the next strategy for each value that rendered wrongly. In order, the strategies are to
   * write the value in full, to delete it before writing it, and to write its whole parent.
   */
  escalate(differences: ReadonlyMap<string, readonly Path[]>): void {
    const failedEdits = this.#nodes.flatMap((node) =>
      (differences.get(node.hostname) ?? []).map((path) => this.#lastEditOf(node, path)),
    );
    const distinct = new Map(failedEdits.map((edit) => [`${edit.folder}\n${edit.path}`, edit]));
    for (const [key, { folder, path }] of distinct) {
      const failures = (this.#failures.get(key) ?? 0) + 1;
      this.#failures.set(key, failures);
      // A value that no layer edits was lost when Talos merged one of its siblings.
      if ((failures > 2 || !folder) && !isOutermost(path)) this.#atomic.add(parentOf(path));
    }
  }

  /**
   * Marks the documents that a talosctl error names, so that the next attempt writes each one
   * whole. Returns false if there was none left to mark.
   */
  escalateRefused(message: string): boolean {
    const refused = [...this.#edits.values()]
      .flatMap((edits) => [...edits.keys()])
      .map((path) => path.replace(/\n.*/s, ""))
      .filter((id) => id && !this.#atomic.has(id) && message.includes(id.replace(/ .*/, "")));
    for (const id of refused) this.#atomic.add(id);
    return refused.length > 0;
  }

  #lastEditOf(node: ComparedNode, path: Path): { folder?: string; path: Path } {
    const edits = patchFoldersOf(node).flatMap((folder) =>
      [...(this.#edits.get(folder)?.keys() ?? [])].map((edited) => ({ folder, path: edited })),
    );
    return (
      edits.findLast((edit) => isWithin(edit.path, path) || isWithin(path, edit.path)) ?? { path }
    );
  }

  #leafOf(keys: readonly string[]): Path {
    const ancestors = keys.map((_, index) => keys.slice(0, index + 1).join("\n"));
    return ancestors.find((path) => this.#atomic.has(path)) ?? keys.join("\n");
  }

  #leavesOf(documents: Documents): Leaves {
    const leaves: Leaves = new Map();
    const walk = (value: unknown, path: Path): void => {
      const children = isMapping(value) && !this.#atomic.has(path) ? Object.entries(value) : [];
      if (children.length === 0 && !isEncodingArtifact(path, value)) leaves.set(path, value);
      for (const [key, child] of children) walk(child, `${path}\n${key}`);
    };
    for (const [id, content] of documents) walk(content, id);
    return leaves;
  }

  /** Returns a layer's edits, and advances its members' `current` values. */
  #applyLayer(folder: string, members: readonly PatchedNode[]): Map<Path, Edit> {
    const edits = new Map<Path, Edit>();
    const paths = members.flatMap(({ target, current }) => [...target.keys(), ...current.keys()]);
    for (const path of new Set(paths)) {
      const edit = findEdit(path, members, folder);
      if (!edit) continue;
      const edited = edit.value === undefined ? widenDeletion(path, members) : path;
      if (![path, edited].every((part) => this.#isAllowedIn(folder, members, part, edit.value)))
        continue;
      if (folder === "global" && !this.#suitsFutureWorker(path, edit)) continue;

      edits.set(edited, edit);
      for (const { current } of members) current.set(path, edit.value);
    }
    return edits;
  }

  #isAllowedIn(
    folder: string,
    members: readonly ComparedNode[],
    path: Path,
    value: unknown,
  ): boolean {
    if (folder.startsWith("nodes/")) return true;
    if (this.#unshared.has(sectionOf(path))) return false;
    if (isNodeIdentity(toKeyPath(path), value)) return false;
    if (
      !this.#isDeclaredFor(folder, path, value) &&
      !this.#seemsShared(folder, members, path, value)
    )
      return false;
    // A shared patch gives every member the same form of a setting, so they must all use the same
    // form already.
    return twoFormSettings
      .filter((setting) => isPartOf(setting, toDottedPath(path)))
      .every((setting) => new Set(members.map(({ formOf }) => formOf(setting))).size === 1);
  }

  /** Whether one of the owner's patches sets exactly this value for a folder's nodes. */
  #isDeclaredFor(folder: string, path: Path, value: unknown): boolean {
    return this.#scopes.some(
      (scope) =>
        scope.folder === folder && scope.leaves.has(path) && equal(scope.leaves.get(path), value),
    );
  }

  /** Estimates whether a value that all members have is also meant for a folder's future nodes. */
  #seemsShared(folder: string, members: readonly ComparedNode[], path: Path, value: unknown) {
    const declared = this.#scopes
      .filter(({ leaves }) => leaves.has(path))
      .map((scope) => scope.folder);
    const isDeclaredNarrower = members.every((member) => {
      const folders = patchFoldersOf(member);
      return folders.findIndex((each) => declared.includes(each)) > folders.indexOf(folder);
    });
    // A new node is in no group, so a group widens no scope.
    if (isDeclaredNarrower && !folder.startsWith("groups/")) return false;

    const [only, ...others] = members;
    if (!only || others.length > 0) return true;
    // What a single worker reports about itself must not configure the workers that follow it.
    if (folder === "worker") return false;
    if (declared.includes(`nodes/${only.hostname}`)) return false;
    return !isHardware(toKeyPath(path), value) && !hasHostname(value, only.hostname);
  }

  /** Whether a global edit is also right for a worker that is added later. */
  #suitsFutureWorker(path: Path, { before, value }: Edit): boolean {
    if (!this.#futureWorker) return true;
    const hasSameDefault = equal(this.#leavesOf(this.#futureWorker).get(path), before[0]);
    const isForAll = hasSameDefault || this.#isDeclaredFor("global", path, value);
    return isForAll && !isForControlPlane(toKeyPath(path), value);
  }

  #toDocuments(folder: string, edits: ReadonlyMap<Path, Edit>) {
    const resets =
      folder === "controller" ? this.#reordered.map((id) => documentAt(id, deletion)) : [];
    const documents: object[] = [];
    for (const [path, edit] of edits) {
      const { value, resetsFirst } = chooseStrategy(edit, this.#failures.get(`${folder}\n${path}`));
      if (resetsFirst) resets.push(documentAt(path, deletion));
      documents.push(documentAt(path, value));
    }
    return { resets: mergeDocuments(resets), documents: mergeDocuments(documents) };
  }
}

/**
 * Whether an empty value is only Talos's encoding of an unset v1alpha1 field. That is assumed only
 * near the top of the document, because a deeper one such as `tpm: {}` can have an effect.
 */
const isEncodingArtifact = (path: Path, value: unknown) =>
  value === null ? /^(\n\w+){1,3}$/.test(path) : equal(value, {}) && /^(\n\w+){0,2}$/.test(path);

/** Whether two values are equal, or the first is a list with which the second starts. */
const isStartOf = (start: unknown, whole: unknown) =>
  equal(start, Array.isArray(start) && Array.isArray(whole) ? whole.slice(0, start.length) : whole);

const isWanted = (path: Path, members: readonly PatchedNode[]) =>
  members.some(({ target }) => [...target.keys()].some((leaf) => isWithin(leaf, path)));

function findEdit(path: Path, members: readonly PatchedNode[], folder: string): Edit | undefined {
  const targets = members.map(({ role, target }) => ({ role, value: target.get(path) }));
  const before = members.map(({ current }) => current.get(path));
  // The narrower layers append the rest of a list.
  const start = commonStart(targets.map(({ value }) => value));
  const extendsAll = before.every((value) => isStartOf(value ?? [], start?.value));
  const common = commonValue(targets) ?? (extendsAll ? start : undefined);
  if (!common || before.every((value) => equal(value, common.value))) return undefined;
  // A majority's value is of no use if each member already has its own. In a group, all must agree.
  const differs = ({ target }: PatchedNode, value: unknown) => !equal(target.get(path), value);
  if (!members.some((member, index) => differs(member, before[index]))) return undefined;
  if (folder.startsWith("groups/") && members.some((member) => differs(member, common.value)))
    return undefined;
  // Skip a deletion if a member lacks the value, which Talos would refuse, or if the path is an
  // empty section that other edits will fill.
  if (common.value === undefined && (before.includes(undefined) || isWanted(path, members)))
    return undefined;
  return { before, value: common.value };
}

/** Returns the outermost path around a deleted value in which no member keeps anything. */
function widenDeletion(path: Path, members: readonly PatchedNode[]): Path {
  if (isOutermost(path) || isWanted(parentOf(path), members)) return path;
  return widenDeletion(parentOf(path), members);
}

/**
 * Chooses how to write a value, given how many attempts have failed. Talos appends to most lists,
 * so the first attempt writes only a list's new items.
 */
function chooseStrategy(
  { before, value }: Edit,
  failures = 0,
): { value: unknown; resetsFirst?: boolean } {
  if (value === undefined) return { value: deletion };
  const length = Array.isArray(before[0]) ? before[0].length : 0;
  const isAppended =
    Array.isArray(value) && before.every((old) => equal(old, value.slice(0, length)));
  const strategies = [...(isAppended ? [{ value: value.slice(length) }] : []), { value }];
  return strategies[failures] ?? { value, resetsFirst: !before.includes(undefined) };
}

function documentAt(path: Path, value: unknown): object {
  const [id = "", ...keys] = path.split("\n");
  const [, kind, name] = /^(\S+)(?: (.*))?$/.exec(id) ?? [];
  const content = keys.reduceRight((inner, key) => ({ [key]: inner }), value) as object;
  return kind ? { apiVersion: "v1alpha1", kind, ...(name && { name }), ...content } : content;
}

/**
 * Lists the default authorizer documents that must be deleted and written again to reorder them.
 * The API server asks authorizers in document order, and a patch can only append documents.
 */
function reorderedDefaults({ base, wanted }: ComparedNode): string[] {
  const authorizersIn = (documents: Documents) => [
    ...readByDocument(documents, "authorizers").keys(),
  ];
  const kept = authorizersIn(base).filter((id) => wanted.has(id));
  return equal(kept, authorizersIn(wanted).slice(0, kept.length)) ? [] : kept;
}
