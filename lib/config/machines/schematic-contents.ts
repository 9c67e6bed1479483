/** Lists what is in a schematic, for the plan and for the differences between two commits. */
import { parse } from "yaml";
import { oneLine } from "../../util/lines.ts";
import { redacted, truncate } from "../../util/redact.ts";
import { isMapping, stringsIn, valueAt } from "../../util/values.ts";
import { seemsToContainSecret } from "../secrets/detection.ts";

/** One part of a schematic. `name` is a single line without secrets, and so can be printed. */
export interface SchematicItem {
  readonly kind: "extension" | "kernel argument" | "overlay" | "overlay option" | "setting";
  readonly name: string;
}

/** The items that a new schematic removes and adds. Both are empty if only the order differs. */
export type SchematicChange = Readonly<Record<"removed" | "added", readonly SchematicItem[]>>;

/** An item, with its complete value, which may be secret. */
type Entry = SchematicItem & { readonly value: string };

const maxNameLength = 72;

/** The values that are shown: a small number or size, a lowercase word, or a console. */
const plainValue = /^(\d{1,4}[KMG]?|[a-z]{1,12}|tty[A-Za-z]*\d*(,\d+[noe]?\d?)?)$/;

/**
 * Hides a kernel argument's value unless the value is plain. A URL can hold a token, and
 * `talos.config.inline` holds a whole machine config.
 */
function withoutSecretValue(argument: string): string {
  const [, name, value = ""] = /^([^=]*)=(.*)$/s.exec(argument) ?? [];
  if (name === undefined) return argument;
  const isPlain = plainValue.test(value) && !/pass|pw|psk|key/i.test(name);
  return isPlain && !seemsToContainSecret(argument) ? argument : `${name}=${redacted}`;
}

/** Returns a kernel argument in a form that can be printed. */
export const showArgument = (argument: string) =>
  truncate(withoutSecretValue(argument), maxNameLength);

/** Hides a line of an overlay's option, such as `gpu_mem=32` in `configTxt`, if it may be secret. */
function showOptionLine(key: string, line: string): string {
  const maySecret = /pass|pw[^mr]|psk|key|secret|token|:\/\/|[\w+/]{32}/i.test(`${key} ${line}`);
  return `${key}: ${maySecret || seemsToContainSecret(line) ? redacted : line}`;
}

/** Lists the lines of an overlay's options, each with its option's key. */
const optionLinesOf = (options: unknown) =>
  Object.entries(isMapping(options) ? options : {}).flatMap(([key, value]) =>
    (typeof value === "string" ? value : JSON.stringify(value))
      .trim()
      .split(/\s*\n\s*/)
      .map((line) => ({ key, line })),
  );

function entriesOf(text: string): Entry[] {
  const content = parse(text);
  const customization = valueAt(content, "customization");
  const { systemExtensions, extraKernelArgs, ...settings } = isMapping(customization)
    ? customization
    : {};
  const overlay = valueAt(content, "overlay");
  const entry = (kind: Entry["kind"], name: string, value: unknown): Entry => ({
    kind,
    name: truncate(oneLine(name), maxNameLength),
    value: JSON.stringify([kind, name, value]),
  });
  return [
    ...stringsIn(valueAt(overlay, "name")).map((name) =>
      entry("overlay", name, valueAt(overlay, "image")),
    ),
    ...optionLinesOf(valueAt(overlay, "options")).map(({ key, line }) =>
      entry("overlay option", showOptionLine(key, line), line),
    ),
    ...stringsIn(systemExtensions).map((name) => entry("extension", name, name)),
    ...stringsIn(extraKernelArgs).map((argument) =>
      entry("kernel argument", withoutSecretValue(argument), argument),
    ),
    ...Object.entries(settings).map(([name, value]) => entry("setting", name, value)),
  ];
}

const withoutValue = ({ kind, name }: Entry): SchematicItem => ({ kind, name });

/** Lists the items of a schematic, given as valid YAML. */
export const schematicItemsOf = (text: string) => entriesOf(text).map(withoutValue);

/** Compares two schematics. An item whose hidden value changes is both removed and added. */
export function compareSchematics(before: string, after: string): SchematicChange {
  const onlyIn = (entries: Entry[], others: Entry[]) => {
    const values = new Set(others.map(({ value }) => value));
    return entries.filter(({ value }) => !values.has(value)).map(withoutValue);
  };
  const [old, current] = [entriesOf(before), entriesOf(after)];
  return { removed: onlyIn(old, current), added: onlyIn(current, old) };
}

/** Whether a new schematic lacks extensions of a node's schematic, and is otherwise the same. */
export function onlyRemovesExtensions(reported: string, declared: string): boolean {
  try {
    const { removed, added } = compareSchematics(reported, declared);
    const areExtensions = removed.every(({ kind }) => kind === "extension");
    return removed.length > 0 && areExtensions && added.length === 0;
  } catch {
    // A node can report any text.
    return false;
  }
}
