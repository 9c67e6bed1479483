import { isDeepStrictEqual } from "node:util";
import { type Document, parseAllDocuments, visit } from "yaml";
import table from "./live-changes.json" with { type: "json" };
import { minorOf } from "./versions.ts";
import { isMapping } from "./yaml.ts";

/** A value in which two machine configs differ. */
export interface Change {
  /** The keys that lead to it. A document other than the machine config itself begins with its kind. */
  readonly path: readonly string[];
  readonly before: unknown;
  readonly after: unknown;
}

/** Where two machine configs differ. Lists are compared as a whole; empty is the same as absent. */
export function changesBetween(before: string, after: string): Change[] {
  const [old, wanted] = [documentsIn(before), documentsIn(after)];
  return [...new Set([...old.keys(), ...wanted.keys()])].flatMap((name) => {
    const [kind = ""] = name.split(" ");
    const [left, right] = [old.get(name), wanted.get(name)];
    if (kind !== "" && !(left && right)) return [{ path: [kind], before: left, after: right }];
    return differences(left, right, kind === "" ? [] : [kind]);
  });
}

/** The documents of a machine config by kind and name, without empty values. The main one has neither. */
export const documentsIn = (config: string) =>
  new Map([...contentsIn(config)].map(([name, content]) => [name, withoutEmpty(content)]));

/** The same as they stand there. */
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

function withoutEmpty(value: unknown): unknown {
  if (Array.isArray(value)) return value.length > 0 ? value.map(withoutEmpty) : undefined;
  if (!isMapping(value)) return value === null || value === "" ? undefined : value;
  const kept = Object.entries(value).map(([key, one]) => [key, withoutEmpty(one)] as const);
  const filled = kept.filter(([, one]) => one !== undefined);
  return filled.length > 0 ? Object.fromEntries(filled) : undefined;
}

function differences(before: unknown, after: unknown, path: readonly string[]): Change[] {
  if (
    (isMapping(before) || before === undefined) &&
    (isMapping(after) || after === undefined) &&
    before !== after
  ) {
    const keys = new Set([...Object.keys(before ?? {}), ...Object.keys(after ?? {})]);
    return [...keys].flatMap((key) => differences(before?.[key], after?.[key], [...path, key]));
  }
  return isDeepStrictEqual(before, after) ? [] : [{ path, before, after }];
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
    const appliesAll = isDocument || minorOf(talosVersion) >= minorOf("v1.14");
    return !appliesAll && !table.live.places.some((place) => covers(place, path));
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
