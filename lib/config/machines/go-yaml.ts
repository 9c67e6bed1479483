/**
 * Writes YAML as Go's encoder does, because a schematic's ID is a digest of that encoder's output.
 * Image Factory has this version of the encoder since 1.9.
 * tests/e2e/talos-source.test.ts compares the two on generated input.
 *
 * @see https://github.com/yaml/go-yaml/blob/v4.0.0/internal/libyaml/emitter.go
 */

/** Encodes a mapping, with the keys in their given order, like the fields of a Go struct. */
export const encodeLikeGo = (mapping: object) => encodeEntries(mapping, 0);

/** Converts each mapping in a value to a Map, with the keys in the order of an encoded Go map. */
export function withGoMaps(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(withGoMaps);
  if (typeof value !== "object" || value === null) return value;
  const entries = Object.entries(value).sort(([a], [b]) => compareKeys(a, b));
  return new Map(entries.map(([key, member]) => [key, withGoMaps(member)]));
}

/**
 * Compares two keys at their first difference. Numbers count by their value, and punctuation
 * precedes letters, except after a digit.
 */
function compareKeys(a: string, b: string): number {
  const at = a.split("").findIndex((character, index) => character !== b[index]);
  if (at < 0 || at === b.length) return a.length - b.length;
  const byCode = a.charCodeAt(at) - b.charCodeAt(at);
  const [sharedDigits] = /\d*$/.exec(a.slice(0, at)) ?? [""];
  const describe = (key: string) => ({
    letter: Number(/^\p{L}/u.test(key.slice(at))),
    digits: sharedDigits + /^\d*/.exec(key.slice(at))?.[0],
  });
  const [x, y] = [describe(a), describe(b)];
  if (x.letter || y.letter) return (sharedDigits ? -1 : 1) * (x.letter - y.letter) || byCode;
  return Number(x.digits) - Number(y.digits) || x.digits.length - y.digits.length || byCode;
}

function entriesOf(value: unknown): [string, unknown][] {
  if (value instanceof Map) return [...value];
  return typeof value === "object" && value !== null ? Object.entries(value) : [];
}

function encodeEntries(collection: unknown, indent: number): string {
  // Go indents to the next multiple of four columns, except directly after a list item's dash.
  const isList = Array.isArray(collection);
  const inner = isList ? indent + 2 : indent - (indent % 4) + 4;
  const entries = entriesOf(collection).map(([key, value]) => {
    const start = " ".repeat(indent) + (isList ? "-" : `${encodeString(key, indent, inner)}:`);
    if (entriesOf(value).length > 0) {
      const nested = encodeEntries(value, inner);
      return isList ? `${start} ${nested.slice(inner)}` : `${start}\n${nested}`;
    }
    const text =
      typeof value === "string" ? encodeString(value, indent, inner) : encodeOther(value);
    return `${start} ${text}${/[\n\u2028\u2029]$/.test(text) ? "" : "\n"}`;
  });
  return entries.join("");
}

/** Go writes a float with an exponent of at least two digits if it is very small or large. */
function encodeOther(value: unknown): string {
  const size = typeof value === "number" ? Math.abs(value) : 0;
  const isFloat = !Number.isInteger(size) || size >= 2 ** 64;
  if (!isFloat || (size >= 1e-4 && size < 1e6)) return JSON.stringify(value);
  return Number(value)
    .toExponential()
    .replace(/(?<=e[-+])\d$/, "0$&");
}

/** Go also escapes all characters beyond U+FFFF. */
const unprintable = /[^\t\n\x20-\x7e\xa0-\ud7ff\ue000-\ufefe\uff00-\ufffd]/u;

/** Matches a string that cannot be written without quotes. */
const needsQuotes = /^(---|\.\.\.|[-?]( |$)|[ #,[\]{}&*!|>'"%@`])|:( |$)| #| $|[\u2028\u2029]/;

/** Encodes a string whose key or dash is at the column `outer`, and further lines at `inner`. */
function encodeString(text: string, outer: number, inner: number): string {
  const indented = (lines: string) =>
    lines.replace(/(?<=[\n\u2028\u2029])(?=[^\n\u2028\u2029])/g, " ".repeat(inner));
  if (unprintable.test(text)) return doubleQuoted(text);
  if (text.includes("\n")) {
    if (text.trim() === "") return doubleQuoted(text);
    const indicator = /^[\n\u2028\u2029]*[ \t]/.test(text) ? inner - outer : "";
    const [breaks] = /[\n\u2028\u2029]{0,2}$/.exec(text) ?? [""];
    return indented(`|${indicator}${["-", "", "+"][breaks.length]}\n${text}`);
  }
  if (/\t|[\u2028\u2029] | [\u2028\u2029]/.test(text) || looksLikeOtherType(text))
    return doubleQuoted(text);
  return needsQuotes.test(text) ? `'${indented(text.replaceAll("'", "''"))}'` : text;
}

const escapes: Readonly<Record<string, string>> = {
  ...{ "\0": "0", "\x07": "a", "\b": "b", "\t": "t", "\n": "n", "\v": "v", "\f": "f", "\r": "r" },
  ...{ "\x1b": "e", '"': '"', "\\": "\\", "\x85": "N", "\u2028": "L", "\u2029": "P" },
};

function doubleQuoted(text: string): string {
  // After a leading byte order mark, Go takes every character for one.
  const escapesAll = text.startsWith("\ufeff");
  const characters = [...text].map((character) => {
    if (escapes[character]) return `\\${escapes[character]}`;
    if (!escapesAll && !unprintable.test(character)) return character;
    if (character === "\xa0") return "\\_";
    const hex = (character.codePointAt(0) ?? 0).toString(16).toUpperCase();
    if (hex.length <= 2) return `\\x${hex.padStart(2, "0")}`;
    return hex.length <= 4 ? `\\u${hex.padStart(4, "0")}` : `\\U${hex.padStart(8, "0")}`;
  });
  return `"${characters.join("")}"`;
}

const keywords = new Set([
  ..."true false null yes no on off y n"
    .split(" ")
    .flatMap((word) => [word, word.toUpperCase(), word.charAt(0).toUpperCase() + word.slice(1)]),
  ...["", "~", "<<"],
]);
const infinityOrNan = /^([-+]?\.(inf|Inf|INF)|\.(nan|NaN|NAN))$/;
const base60 = /^[-+]?\d[\d_]*(:[0-5]?\d)+(\.[\d_]*)?$/;
const time = /([01]?\d|2[0-3])(:[0-5]?\d){2}(\.\d+)?/.source;
const timestamp = new RegExp(
  `^\\d{4}-(0?[1-9]|1[0-2])-([12]\\d|3[01]|0?[1-9])([Tt]${time}(Z|[-+]\\d\\d:\\d\\d)| +${time})?$`,
);

/** Whether Go would read a string without quotes as a boolean, a null, a number or a time. */
function looksLikeOtherType(text: string): boolean {
  if (keywords.has(text) || [infinityOrNan, base60, timestamp].some((each) => each.test(text)))
    return true;
  // Underscores may stand anywhere in a number, but only between digits if it starts with a dot.
  if (!/^([-+\d]|\.\d+(_\d+)*([eE][-+]?\d+(_\d+)*)?$)/.test(text)) return false;
  const digits = text.replaceAll("_", "").replace(/^[-+]/, "");
  if (/^0(x[\da-f]+|o[0-7]+|b[01]+)$/i.test(digits)) return BigInt(digits) < 2n ** 64n;
  return /^(\.\d+|\d+(\.\d*)?)(e[-+]?\d+)?$/i.test(digits) && Number.isFinite(Number(digits));
}
