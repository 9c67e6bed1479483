/** Parses and edits YAML, and navigates the parsed values. */
import {
  type Document,
  isPair,
  isScalar,
  isSeq,
  LineCounter,
  type Node,
  parseAllDocuments,
  type ScalarTag,
  visit,
  Scalar as YamlScalar,
} from "yaml";
import { ConfigError, formatKeyPath } from "./errors.ts";

/**
 * The dialect of kubectl, Helm and Flux: YAML 1.1, except that 12:30 and 2026-01-02 are strings.
 *
 * @see https://github.com/kubernetes-sigs/yaml
 */
const kubernetesTags: (ScalarTag | "null" | "bool")[] = [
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
    test: /^[-+]?[\d.]/,
    resolve(text, onError) {
      const [, sign, digits = ""] = /^([-+]?)(.*)$/.exec(text.replaceAll("_", "")) ?? [];
      const value = Number(digits.replace(/^0(?=[0-7]+$)/, "0o"));
      if (!Number.isFinite(value)) return text;
      // Pulumi passes all numbers as 64-bit floats.
      if (/^\d+$/.test(digits) && !Number.isSafeInteger(value))
        onError("this integer is too large and would be rounded; quote it");
      return sign === "-" ? 0 - value : value;
    },
  },
  {
    tag: "tag:yaml.org,2002:merge",
    default: "key",
    test: /^<<$/,
    // In Go, a merge overrides the keys that precede `<<`. The `yaml` package would keep them.
    resolve: () =>
      Object.assign(new YamlScalar(Symbol("<<")), {
        addToJSMap: ({ doc }: { doc: Document }, map: object, value: Node) => {
          Object.assign(map, ...[value.toJS(doc)].flat().reverse());
        },
      }),
  },
];

interface ParseOptions {
  /** Keeps the content out of error messages. */
  readonly secret?: boolean;
  /** Parses the dialect of Kubernetes and Helm instead of YAML 1.2. */
  readonly kubernetes?: boolean;
}

/**
 * Parses a single YAML document. An empty one is undefined.
 *
 * @param file - The name to use in error messages.
 * @throws {ConfigError} If the text is invalid or has several documents.
 */
export function parseYaml(file: string, text: string, options: ParseOptions = {}): unknown {
  const [document, second] = parseDocuments(file, text, options);
  if (second)
    throw new ConfigError(file, [
      { path: `line ${second.line}`, detail: "starts a second document; only one is allowed" },
    ]);
  return document?.content ?? undefined;
}

/**
 * Parses a YAML stream. `line` is where a document starts, counted from 1.
 *
 * @throws {ConfigError} Lists the syntax errors by line.
 */
export function parseDocuments(
  file: string,
  text: string,
  { secret, kubernetes }: ParseOptions = {},
): { line: number; content: unknown }[] {
  const lines = new LineCounter();
  const parsed = parseAllDocuments(text, {
    lineCounter: lines,
    prettyErrors: false,
    logLevel: "silent",
    ...(kubernetes
      ? { schema: "failsafe", customTags: kubernetesTags, resolveKnownTags: false }
      : { merge: true }),
  });
  const documents = Array.isArray(parsed) ? (parsed as Document.Parsed[]) : [];
  const problems = documents.flatMap(({ errors }) =>
    errors.map(({ message, code, pos }) => ({
      path: `line ${lines.linePos(pos[0]).line}`,
      detail: `is not valid YAML: ${secret ? code : message.split("\n", 1)[0]}`,
    })),
  );
  if (problems.length > 0) throw new ConfigError(file, problems);
  return documents.map((document) => {
    const { line } = lines.linePos(document.contents?.range[0] ?? 0);
    try {
      return { line, content: document.toJS({ maxAliasCount: 10_000 }) as unknown };
    } catch {
      throw new ConfigError(file, [
        { path: `line ${line}`, detail: "has an undefined alias, or too many aliases" },
      ]);
    }
  });
}

/** Whether a parsed value is a mapping rather than a list or a scalar. */
export function isMapping(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** A string in a YAML document, with its location. */
export interface Scalar {
  readonly value: string;
  readonly line: number;
  /** The keys that lead to it, such as `machine.network.interfaces[0].wireguard.privateKey`. */
  readonly path: string;
  readonly isKey: boolean;
}

/**
 * Replaces strings in a YAML stream, preserving its comments and formatting.
 *
 * @param replace - Called for every string key and value. Returns undefined to keep it.
 */
export function replaceScalars(
  text: string,
  replace: (scalar: Scalar) => string | undefined,
): string {
  const lines = new LineCounter();
  const edits: { start: number; end: number; replacement: string }[] = [];
  for (const document of parseAllDocuments(text, { lineCounter: lines, logLevel: "silent" })) {
    visit(document as Document, {
      Scalar(position, { value, range, type }, ancestors) {
        if (typeof value !== "string" || !range) return;
        const [start, end] = range;
        const isBlock = type === "BLOCK_FOLDED" || type === "BLOCK_LITERAL";
        const scalar = {
          value: isBlock ? value.trim() : value,
          line: lines.linePos(start).line,
          isKey: position === "key",
          get path() {
            return pathTo(position, ancestors);
          },
        };
        const replacement = replace(scalar);
        if (replacement === undefined) return;
        // The range of a block scalar includes its final newline.
        edits.push({ start, end, replacement: quoteScalar(replacement) + (isBlock ? "\n" : "") });
      },
    });
  }
  return edits.reduceRight(
    (edited, { start, end, replacement }) =>
      edited.slice(0, start) + replacement + edited.slice(end),
    text,
  );
}

/** Lists every string key and value in a YAML stream. */
export function scalarsIn(text: string): Scalar[] {
  const scalars: Scalar[] = [];
  replaceScalars(text, (scalar) => void scalars.push(scalar));
  return scalars;
}

function pathTo(position: number | string | null, ancestors: readonly unknown[]): string {
  const path = ancestors.flatMap((ancestor, index): PropertyKey[] => {
    if (isPair(ancestor)) return isScalar(ancestor.key) ? [String(ancestor.key.value)] : [];
    if (!isSeq(ancestor)) return [];
    const next = ancestors[index + 1];
    return [next === undefined ? Number(position) : ancestor.items.indexOf(next)];
  });
  return formatKeyPath(path);
}

/** Returns all string values in a tree, depth first. */
export function stringsIn(value: unknown): string[] {
  if (typeof value === "string") return [value];
  return typeof value === "object" && value !== null ? Object.values(value).flatMap(stringsIn) : [];
}

/** Follows keys through nested mappings. Returns undefined if one is missing. */
export const valueAt = (value: unknown, ...path: string[]): unknown =>
  path.reduce((inner, key) => (isMapping(inner) ? inner[key] : undefined), value);

/** Merges mappings recursively. Any other value in `overrides`, even a list, replaces the old. */
export function deepMerge(base: object, overrides: object): Record<string, unknown> {
  const merged = Object.entries(overrides).map(([key, value]) => {
    const previous = valueAt(base, key);
    return [key, isMapping(previous) && isMapping(value) ? deepMerge(previous, value) : value];
  });
  return { ...base, ...Object.fromEntries(merged) };
}

/** Quotes a string as JSON, and also escapes what Go's YAML parser would fold as a line break. */
export function quoteScalar(value: string): string {
  return JSON.stringify(value).replace(
    /[\u0085\u2028\u2029]/g,
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
}
