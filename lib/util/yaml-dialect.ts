/** How the YAML parsers of Go programs read a value without quotes. */
import { type Alias, Scalar, type ScalarTag } from "yaml";
import { formatKeyPath, type Problem } from "./config-error.ts";

const goInteger = /^(0x[\da-f]+|0o?[0-7]+|0b[01]+|\d+)$/i;
const goFloat = /^(\.\d+|\d+(\.\d*)?)(e[-+]?\d+)?$/i;

/**
 * Returns the number that Go reads, or undefined if it reads a string.
 *
 * @see https://github.com/yaml/go-yaml/blob/v3/resolve.go
 */
function goNumberOf(text: string): number | undefined {
  // Underscores may stand anywhere in a number, but only between digits if it starts with a dot.
  if (text.startsWith(".") && /(?<!\d)_|_(?!\d)/.test(text)) return undefined;
  const digits = text.replaceAll("_", "").replace(/^[-+]/, "");
  if (!goInteger.test(digits) && !goFloat.test(digits)) return undefined;
  const value = Number(digits.replace(/^0(?=[0-7]+$)/, "0o"));
  if (!Number.isFinite(value)) return undefined;
  return text.startsWith("-") ? 0 - value : value;
}

const mayBeNumber = /^[-+\d.]/;

/**
 * The dialect of kubectl, Helm and Flux: YAML 1.1, except that 12:30 and 2026-01-02 are strings.
 *
 * @see https://github.com/kubernetes-sigs/yaml
 */
export const kubernetesTags: (ScalarTag | "null" | "bool")[] = [
  "null",
  "bool",
  {
    tag: "tag:yaml.org,2002:bool",
    default: true,
    test: /^([yYnN]|[yY]es|YES|[nN]o|NO|[oO]n|ON|[oO]ff|OFF)$/,
    resolve: (text) => /^(y|on)/i.test(text),
  },
  {
    tag: "tag:yaml.org,2002:int",
    default: true,
    test: mayBeNumber,
    resolve(text, onError) {
      const value = goNumberOf(text);
      // Pulumi passes all numbers as 64-bit floats.
      if (/^[-+]?(0x.*|[\d_]+)$/i.test(text) && !Number.isSafeInteger(value ?? 0))
        onError("this integer is too large and would be rounded; quote it");
      return value ?? text;
    },
  },
  { tag: "tag:yaml.org,2002:float", resolve: (text) => goNumberOf(text) ?? text },
  { tag: "tag:yaml.org,2002:binary", resolve: (text) => Buffer.from(text, "base64").toString() },
  {
    tag: "tag:yaml.org,2002:merge",
    default: "key",
    test: /^<<$/,
    // In Go, a merge overrides the keys that precede `<<`. The `yaml` package would keep them.
    resolve: () =>
      Object.assign(new Scalar(Symbol("<<")), {
        addToJSMap: (context: Parameters<Alias["toJSON"]>[1], map: object, value: Alias) => {
          // With a context of its own, each alias would search the whole document.
          Object.assign(map, ...[value.toJSON(undefined, context)].flat().reverse());
        },
      }),
  },
];

const goTimestamp = /^\d{4}-\d\d?-\d\d?([Tt ] *\d\d?:\d\d?:\d\d?\S*)?$/;

/**
 * Reads a value as a symbol if Pulumi and Image Factory read it otherwise than YAML 1.2 does, such
 * as `010`, `1_0` and `2026-01-02`. {@link findAmbiguous} finds those that matter.
 */
export const ambiguousTag: ScalarTag = {
  tag: "tag:yaml.org,2002:float",
  default: true,
  test: mayBeNumber,
  resolve(text) {
    const value = goNumberOf(text);
    if (value === undefined) return goTimestamp.test(text) ? Symbol(text) : text;
    return value === Number(text) ? value : Symbol(text);
  },
};

/**
 * Lists the values that {@link ambiguousTag} has marked.
 *
 * @param reader - The program whose file it is.
 */
export function findAmbiguous(value: unknown, reader: string, path: PropertyKey[] = []): Problem[] {
  if (typeof value === "symbol") {
    const text = value.description ?? "";
    const number = goNumberOf(text);
    const detail =
      number === undefined
        ? `${reader} reads ${text} as a date. Put it in quotes: "${text}"`
        : `${reader} reads ${text} as ${number}. Write a plain number, or a text in quotes: "${text}"`;
    return [{ path: formatKeyPath(path), detail }];
  }
  if (typeof value !== "object" || value === null) return [];
  const children = Array.isArray(value) ? [...value.entries()] : Object.entries(value);
  return children.flatMap(([key, child]) => findAmbiguous(child, reader, [...path, key]));
}
