import { isDeepStrictEqual } from "node:util";
import { type Document, parseAllDocuments, visit } from "yaml";
import { type Difference, diffTrees } from "./diff.ts";
import { withoutUnsetFields } from "./empty-values.ts";
import table from "./live-changes.json" with { type: "json" };
import { minorOf } from "./versions.ts";
import { isMapping } from "./yaml.ts";

/** A machine config's documents by `kind` or `kind name`. The v1alpha1 document has the key "". */
export type Documents = ReadonlyMap<string, unknown>;

/** A value in which two machine configs differ. Outside v1alpha1, `path` starts with the kind. */
export interface Change extends Difference {
  /** The document's name, if it has one. */
  readonly name?: string;
}

const maxCachedConfigs = 1024;
const cachedDocuments = new Map<string, Documents>();
const cachedChanges = new WeakMap<Documents, WeakMap<Documents, readonly Change[]>>();

/**
 * Lists the differences between two machine configs, ignoring how they are encoded.
 * A list, or a document that is added or removed, is one change.
 */
export function changesBetween(before: string, after: string): Change[] {
  if (before === after) return [];
  const [old, wanted] = [documentsIn(before), documentsIn(after)];
  const byTarget = cachedChanges.get(old) ?? new WeakMap<Documents, readonly Change[]>();
  const changes = byTarget.get(wanted) ?? diffDocuments(old, wanted);
  cachedChanges.set(old, byTarget.set(wanted, changes));
  return [...changes];
}

function diffDocuments(old: Documents, wanted: Documents): Change[] {
  return [...new Set([...old.keys(), ...wanted.keys()])].flatMap((id) => {
    const [before, after] = [old.get(id), wanted.get(id)];
    if (id === "") return diffTrees(before, after);

    const [kind = ""] = id.split(" ");
    const name = id.slice(kind.length + 1);
    const changes =
      before && after ? diffTrees(before, after, [kind]) : [{ path: [kind], before, after }];
    return name ? changes.map((change) => ({ ...change, name })) : changes;
  });
}

/** Parses and normalizes a machine config. The result is cached, so callers must not modify it. */
export function documentsIn(config: string): Documents {
  const cached = cachedDocuments.get(config);
  if (cached) return cached;

  const documents = normalizeDocuments(contentsIn(config));
  if (cachedDocuments.size >= maxCachedConfigs) cachedDocuments.clear();
  cachedDocuments.set(config, documents);
  return documents;
}

/** Removes the empty values that mean nothing to Talos. */
export function normalizeDocuments(documents: Documents): Documents {
  return new Map(
    [...documents].map(([id, content]) => [id, id === "" ? withoutUnsetFields(content) : content]),
  );
}

/** Parses a machine config's documents exactly as they are written. */
export function contentsIn(config: string): Map<string, unknown> {
  const documents = (parseAllDocuments(config, { logLevel: "silent" }) as Document[]).map(
    (document) => {
      visit(document, {
        Scalar(_, node) {
          // Go writes texts without quotes that JavaScript takes for a number, such as the serial 2239E6723512.
          if (typeof node.value === "number" && Math.abs(node.value) > Number.MAX_SAFE_INTEGER)
            node.value = node.source;
        },
      });
      return document.toJS() as unknown;
    },
  );
  const nameOf = ({ kind, name }: Record<string, unknown>) =>
    [kind, name].filter((part) => typeof part === "string").join(" ");
  return new Map(documents.filter(isMapping).map((content) => [nameOf(content), content]));
}

/** Where changes are, for people: three keys at most, and no value, since any value may be a secret. */
export function placesOf(changes: readonly Change[]): string[] {
  return [...new Set(changes.map(({ path }) => path.slice(0, 3).join(".")))];
}

interface Later {
  readonly at: string;
  /** Adding to what is there takes effect at once. */
  readonly unless?: string;
  /** The last Talos minor version of which this is so. */
  readonly until?: string;
}

/**
 * The changes that take effect only after a reboot. From Talos 1.14 on a node applies everything, and does not say
 * what waits for one. An older node refuses to apply what is not in its own list.
 */
export function needingReboot(changes: readonly Change[], talosVersion: string): Change[] {
  const appliesAll = minorOf(talosVersion) >= minorOf("v1.14");
  const later = (table.later.places as readonly Later[]).filter(
    ({ until }) => !until || minorOf(talosVersion) <= minorOf(until),
  );
  return changes.filter((change) => {
    const { path } = change;
    const rule = later.find(
      ({ at }) => covers(at, path) || (path.length === 1 && at.startsWith(`${path[0]}.`)),
    );
    if (rule) return takesEffectLater(rule, change);
    const isDocument = /^[A-Z]/.test(path[0] ?? "");
    return !isDocument && !appliesAll && !table.live.places.some((place) => covers(place, path));
  });
}

/** Whether only an installation of Talos reads it, so that it has no effect on a node that runs. */
export const isForInstallation = ({ path }: Change) =>
  /^(machine\.install|UnattendedInstallConfig)\b/.test(path.join("."));

/** Whether no program is started again for changes, and no network is touched. */
export function restartsNothing(changes: readonly Change[]): boolean {
  return changes.every(({ path }) => table.quiet.places.some((place) => covers(place, path)));
}

function covers(place: string, path: readonly string[]): boolean {
  // Most places are ruled out without splitting them. None has `*` in its first two keys.
  const [first = "", second = ""] = path;
  if (!place.startsWith(first) || (place !== first && !place.startsWith(second, first.length + 1)))
    return false;
  return place
    .split(".")
    .every((key, i) => (key === "*" ? path[i] !== undefined : key === path[i]));
}

function takesEffectLater({ at, unless }: Later, { path, before, after }: Change): boolean {
  const [, part = ""] = at.split(".");
  // A whole document came or went: does the part that counts differ?
  if (at.split(".").length > path.length) {
    const of = (content: unknown) => (isMapping(content) ? content[part] : undefined);
    return !isDeepStrictEqual(of(before), of(after));
  }
  if (unless !== "added") return true;
  if (before === undefined) return false;
  if (!Array.isArray(before) || !Array.isArray(after)) return true;
  return before.some((old) => !after.some((one) => isDeepStrictEqual(old, one)));
}
