/** Turns a change of a machine config or a schematic into text. */

import { stringify } from "yaml";
import type { SchematicChange, SchematicItem } from "../../config/machines/schematic-contents.ts";
import { diffLines } from "../../util/line-diff.ts";
import { oneLine } from "../../util/lines.ts";
import { parseJson } from "../../util/stored.ts";
import { plainStyle, type Style } from "../../util/style.ts";
import type { ShownChange } from "../model/plan.ts";

const maxValueLength = 160;
/** How much of a long value is shown before its first difference. */
const leadLength = 40;
/** How many unchanged lines are shown before and after a changed one. */
const contextLines = 2;

/** Notes on when a change takes effect. `version` is an installer image that follows an upgrade. */
const effectNotes = {
  now: "",
  version: "",
  "next-install": " (no effect until Talos is reinstalled)",
  "next-talos-upgrade": " (no effect until Talos is upgraded)",
  "after-nodes": " (updates its objects after the last node, and deletes none)",
};

/**
 * Formats a config change as lines. A single value takes one line, such as
 * `machine.sysctls.vm.swappiness: "60" → "10"`. A document or a list is shown as a YAML diff,
 * and a text of several lines as a diff of its lines.
 */
export function formatChange(change: ShownChange, style = plainStyle): string[] {
  const { path, before, after, effect, newForm } = change;
  if (newForm) {
    const { oldPath, cause } = newForm;
    const reason = cause ? oneLine(`, because ${cause.file} has ${cause.path}`) : "";
    return [`${oldPath} changes its form to ${path}${reason}`];
  }
  const document = formatWholeDocument(change, style);
  if (document) return document;
  // In a saved plan, the output filter may have replaced a number, which leaves no valid JSON.
  const lines = linesToCompare([before, after].map((json) => json && (parseJson(json) ?? json)));
  if (lines) return [`${path}:${effectNotes[effect]}`, ...formatDiff(lines, style)];
  const [from, to] = [abbreviateValue(before), abbreviateValue(after)];
  const values = `${style.removed(excerpt(from, to))} → ${style.good(excerpt(to, from))}`;
  return [`${path}: ${values}${effectNotes[effect]}`];
}

/** Formats a document that is added or removed. Undefined for any other change. */
function formatWholeDocument(
  { path, before, after, effect }: ShownChange,
  style: Style,
): string[] | undefined {
  if (before && after) return undefined;
  const { apiVersion, kind, name, ...fields } = JSON.parse(before ?? after ?? "null") ?? {};
  if (!apiVersion || kind !== path.split("/")[0]) return undefined;
  // The path of a removed document has no name, because the name may have to be redacted.
  const title = before && name ? `${kind}/${oneLine(String(name))}` : path;
  const [word, sign, mark] = after ? ["added", "+", style.good] : ["removed", "-", style.removed];
  const lines = Object.keys(fields).length > 0 ? yamlLinesOf(fields) : [];
  return [
    `${title}: ${mark(word)}${effectNotes[effect]}`,
    ...lines.map((line) => mark(`${sign} ${line}`)),
  ];
}

const yamlLinesOf = (value: unknown) => splitSafely(stringify(value, { lineWidth: 0 }).trimEnd());

/**
 * Splits a text into lines, and escapes its control and formatting characters apart from tabs. The
 * output filter would keep a color, with which a line could pass for phoebe's own.
 */
const splitSafely = (text: string) =>
  text
    .replace(
      /(?![\n\t])[\p{Cc}\p{Cf}\u2028\u2029]/gu,
      (character) => `\\u${character.codePointAt(0)?.toString(16).padStart(4, "0")}`,
    )
    .split("\n");

/** Returns the lines of an old and a new value. Undefined if both are single values of one line. */
function linesToCompare(values: readonly unknown[]): string[][] | undefined {
  if (values.some((value) => typeof value === "object" && value !== null))
    return values.map((value) => (value === undefined ? [] : yamlLinesOf(value)));
  const texts = values.map((value) => (value === undefined ? undefined : String(value)));
  if (!texts.some((text) => text?.includes("\n"))) return undefined;
  // A final line break counts as an empty line only if nothing else differs.
  const trimmed = texts.map((text) => text?.replace(/\n$/, ""));
  const compared = trimmed[0] === trimmed[1] ? texts : trimmed;
  return compared.map((text) => (text === undefined ? [] : splitSafely(text)));
}

/** Limits each list, because a worker can report any schematic, however long. */
const maxSchematicItems = 20;

/** Formats a schematic's change as lines, such as `- extension siderolabs/iscsi-tools`. */
export function formatSchematicChange(
  change: SchematicChange | "unknown",
  style = plainStyle,
): string[] {
  if (change === "unknown")
    return ["changes unknown: could not read the old schematic from the node or Image Factory"];
  const list = (sign: string, items: readonly SchematicItem[]) => {
    const shown = items.slice(0, maxSchematicItems).map((each) => `${each.kind} ${each.name}`);
    if (items.length > shown.length) shown.push(`${items.length - shown.length} more`);
    return shown.map((text) => `${sign} ${text}`);
  };
  const lines = [
    ...list("-", change.removed).map(style.removed),
    ...list("+", change.added).map(style.good),
  ];
  return lines.length > 0
    ? lines
    : ["the same extensions and kernel arguments, listed differently"];
}

/** Formats a diff of two lists of lines. Each run of omitted, unchanged lines becomes `…`. */
function formatDiff([before = [], after = []]: readonly string[][], style: Style): string[] {
  const entries = diffLines(before, after);
  const isChanged = entries.map(({ type }) => type !== "same");
  if (!isChanged.includes(true)) return ["  only redacted values change"];

  const isShown = (index: number) =>
    isChanged.slice(Math.max(0, index - contextLines), index + contextLines + 1).includes(true);
  return entries.flatMap(({ type, text: line }, index) => {
    if (type === "added") return style.good(`+ ${line}`);
    if (type === "removed") return style.removed(`- ${line}`);
    if (isShown(index)) return `  ${line}`;
    return index === 0 || isShown(index - 1) ? "  …" : [];
  });
}

/** Cuts each SHA-256 digest to eight digits, and shows `(redacted)` without quotes. */
const abbreviateValue = (value = "(unset)") =>
  value.replace(/([0-9a-f]{8})[0-9a-f]{56}/g, "$1…").replaceAll('"(redacted)"', "(redacted)");

/** Shortens a long `text` to the part around its first difference from `other`. */
function excerpt(text: string, other: string): string {
  if (text.length <= maxValueLength) return text;
  const difference = text.split("").findIndex((character, index) => character !== other[index]);
  const start = Math.max(0, difference - leadLength);
  const end = start + maxValueLength;
  return `${start > 0 ? "…" : ""}${text.slice(start, end)}${end < text.length ? "…" : ""}`;
}
