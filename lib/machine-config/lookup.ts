/** Answers questions about the table in `settings.ts`. */

import { memoize } from "../util/memoize.ts";
import { matchesWildcard } from "../util/strings.ts";
import type { Facts, Form, Setting } from "./settings/row.ts";
import { type SettingName, type SettingWith, settings } from "./settings.ts";

/** The keys that lead to a value, without list indexes. Outside v1alpha1, the first is the kind. */
export type KeyPath = readonly string[];

/** Both forms, in the order in which they are read. */
export const bothForms = ["legacy", "document"] as const;

/** Returns a setting's dotted paths in one form, or in both. */
export function pathsOf(name: SettingName, form?: Form): readonly string[] {
  if (!form) return pathsInBothForms(name);
  const paths = settings[name][form] ?? [];
  return typeof paths === "string" ? [paths] : paths;
}

const pathsInBothForms = memoize((name: SettingName) =>
  bothForms.flatMap((form) => pathsOf(name, form)),
);

/** Splits a dotted path from the table into its keys. */
export const splitPath = memoize((path: string): KeyPath => path.split("."));

/** Returns the path at which a setting is written in a form. */
export function pathOf(name: SettingName, form: Form): string {
  const [path] = pathsOf(name, form);
  if (!path) throw new Error(`The setting ${name} has no ${form} form`);
  return path;
}

/** Returns the names of the rows that have a field, in the table's order. */
export const settingsWith = <Field extends keyof Setting>(field: Field) =>
  (Object.keys(settings) as SettingName[]).filter(
    (name) => field in settings[name],
  ) as SettingWith<Field>[];

const knownKinds = new Set(
  (Object.keys(settings) as SettingName[])
    // Such a row does not say what a kind does.
    .filter((name) => !settings[name].since)
    .flatMap((name) => pathsOf(name, "document"))
    .map((path) => path.replace(/[ .].*/, "")),
);

/** Whether the table spells a document kind out. A family such as `Kube*` does not count. */
export const isKnownKind = (kind: string) => knownKinds.has(kind);

/** Whether a key matches one key of a path in the table, in which `*` matches any text. */
export function matchesKey(pattern: string, key: string): boolean {
  return pattern.includes("*") ? matchesWildcard(pattern, key) : pattern === key;
}

/** Whether two paths agree for as long as both go on, so that one contains the other. */
const agree = (pattern: KeyPath, path: KeyPath) =>
  pattern.every((key, index) => index >= path.length || matchesKey(key, path[index] as string));

const covers = (pattern: KeyPath, path: KeyPath) =>
  pattern.length <= path.length && agree(pattern, path);

/** Whether a path is a setting, or a part of it. */
export const isWithin = (path: KeyPath, name: SettingName) =>
  pathsOf(name).some((pattern) => covers(splitPath(pattern), path));

/** Whether a path is a setting, a part of it, or a section that contains it. */
export const overlaps = (path: KeyPath, name: SettingName) =>
  pathsOf(name).some((pattern) => agree(splitPath(pattern), path));

/**
 * Identifies a value whichever form it is in: by the most specific row that has both forms, and the
 * keys below that row. Undefined if no such row covers the path.
 */
export function placeInBothForms(path: KeyPath) {
  return settingsWith("legacy")
    .filter((setting) => settings[setting].document)
    .flatMap((setting) =>
      pathsOf(setting)
        .map(splitPath)
        .filter((pattern) => covers(pattern, path))
        .map((pattern) => ({ setting, keys: path.slice(pattern.length) })),
    )
    .sort((a, b) => b.keys.length - a.keys.length)
    .at(-1);
}

type Value<Fact extends keyof Facts> = Exclude<Facts[Fact], Form | undefined>;

/** What one row says about one of its paths. */
interface Statement<Fact extends keyof Facts> {
  readonly pattern: KeyPath;
  readonly value: Value<Fact>;
}

const statementsByField = Map.groupBy(
  Object.values<Setting>(settings).flatMap((setting) =>
    bothForms.flatMap((form) => statementsOf(setting, form)),
  ),
  ({ field }) => field,
);

function statementsOf(setting: Setting, form: Form) {
  const patterns = [setting[form] ?? []].flat().map((path) => path.split("."));
  return Object.entries(setting).flatMap(([field, stated]) => {
    const isForOneForm = bothForms.includes(stated);
    if (isForOneForm && stated !== form) return [];
    return patterns.map((pattern) => ({ field, pattern, value: isForOneForm || stated }));
  });
}

const statementsAbout = <Fact extends keyof Facts>(fact: Fact): readonly Statement<Fact>[] =>
  statementsByField.get(fact) ?? [];

/** Returns a fact about a path, from the last row that states it for the path or one above it. */
export const factAbout = <Fact extends keyof Facts>(path: KeyPath, fact: Fact) =>
  statementsAbout(fact).findLast(({ pattern }) => covers(pattern, path))?.value;

/** Whether a fact is stated for exactly this path. */
export const isStatedAt = (path: KeyPath, fact: keyof Facts) =>
  statementsAbout(fact).some(
    ({ pattern, value }) => value && pattern.length === path.length && agree(pattern, path),
  );

/** Returns what is stated about the parts of a path. Each `pattern` is relative to the path. */
export const factsBelow = <Fact extends keyof Facts>(path: KeyPath, fact: Fact) =>
  statementsAbout(fact)
    .filter(({ pattern }) => pattern.length > path.length && agree(pattern, path))
    .map(({ pattern, value }) => ({ pattern: pattern.slice(path.length), value }));
