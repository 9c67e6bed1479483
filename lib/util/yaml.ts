/** Parses and edits YAML, and navigates the parsed values. */
import {
  type Alias,
  type Document,
  isAlias,
  isCollection,
  isNode,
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
import { ConfigError, formatKeyPath } from "./config-error.ts";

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

/** The deepest CRDs have about 40 levels. */
const maxDepth = 200;
/** How many nodes and characters a file's aliases may expand to. */
const maxAliasedSize = 2_000_000;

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
  const documents = parseStream(file, text, {
    lineCounter: lines,
    prettyErrors: false,
    logLevel: "silent",
    ...(kubernetes
      ? { schema: "failsafe", customTags: kubernetesTags, resolveKnownTags: false }
      : { merge: true }),
  });
  const problems = documents.flatMap(({ errors }) =>
    errors.map(({ message, code, pos }) => ({
      path: `line ${lines.linePos(pos[0]).line}`,
      detail: `is not valid YAML: ${secret ? code : message.split("\n", 1)[0]}`,
    })),
  );
  if (problems.length > 0) throw new ConfigError(file, problems);
  const budget = { size: maxAliasedSize };
  return documents.map((document) => {
    const { line } = lines.linePos(document.contents?.range[0] ?? 0);
    const refuse = (detail: string, node?: Node) => {
      const path = `line ${node?.range ? lines.linePos(node.range[0]).line : line}`;
      return new ConfigError(file, [{ path, detail }]);
    };
    assertFiniteTree(document, budget, refuse);
    try {
      return { line, content: document.toJS({ maxAliasCount: -1 }) as unknown };
    } catch {
      throw refuse("merges (<<) something that is not a mapping, or has a malformed !! value");
    }
  });
}

function parseStream(
  file: string,
  text: string,
  options: Parameters<typeof parseAllDocuments>[1],
): Document.Parsed[] {
  try {
    return parseAllDocuments(text, options);
  } catch (error) {
    // The parser recurses once per level of indentation that ends.
    if (!(error instanceof RangeError)) throw error;
    throw new ConfigError(file, [{ path: "the file", detail: "is nested too deeply" }]);
  }
}

/** The levels of nesting, and the nodes and characters, of a value with its aliases expanded. */
interface Extent {
  readonly depth: number;
  readonly size: number;
}

/**
 * Refuses a document whose value other code could not walk: one that contains itself, or that is
 * very deep or large once its aliases are expanded.
 *
 * @param budget - How much aliases may still add to the file. It is reduced.
 */
function assertFiniteTree(
  document: Document,
  budget: { size: number },
  refuse: (detail: string, node?: Node) => Error,
): void {
  /** An anchor has no extent until its node ends. */
  const anchors = new Map<string, { node: Node; extent?: Extent }>();

  function expand(alias: Alias, level: number): Extent {
    const anchor = anchors.get(alias.source);
    if (!anchor) throw refuse("has an undefined alias", alias);
    if (!anchor.extent) throw refuse("has an alias inside the value that it refers to", alias);
    if (level + anchor.extent.depth > maxDepth) throw refuse("is nested too deeply", alias);
    budget.size -= anchor.extent.size;
    if (budget.size < 0) throw refuse("has too many aliases", alias);
    return anchor.extent;
  }

  function childrenOf(item: unknown): unknown[] {
    if (!isPair(item)) return [item];
    const key = isAlias(item.key) ? anchors.get(item.key.source)?.node : item.key;
    // These keys would change how JavaScript treats the mapping itself.
    if (isScalar(key) && (key.value === "toString" || key.value === "__proto__"))
      throw refuse(`has the key ${key.value}, which is not supported`, key);
    return [item.key, item.value];
  }

  function measure(node: unknown, level: number): Extent {
    if (!isNode(node)) return { depth: 0, size: 1 };
    if (isAlias(node)) return expand(node, level);
    if (level > maxDepth) throw refuse("is nested too deeply", node);
    const anchor: { node: Node; extent?: Extent } = { node };
    if (node.anchor) anchors.set(node.anchor, anchor);

    const items: unknown[] = isCollection(node) ? node.items : [];
    const children = items.flatMap(childrenOf).map((child) => measure(child, level + 1));
    const ownSize = 1 + (isScalar(node) ? (node.source?.length ?? 0) : 0);
    anchor.extent = {
      depth: 1 + children.reduce((deepest, { depth }) => Math.max(deepest, depth), 0),
      size: children.reduce((sum, { size }) => sum + size, ownSize),
    };
    return anchor.extent;
  }

  measure(document.contents, 0);
}

/** Whether a parsed value is a mapping rather than a list or a scalar. */
export function isMapping(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** A string in a YAML document, with its location. */
export interface Scalar {
  /** Trimmed if it is a block. */
  readonly value: string;
  readonly untrimmedValue: string;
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
  for (const document of parseStream("a YAML file", text, {
    lineCounter: lines,
    logLevel: "silent",
  })) {
    visit(document as Document, {
      Scalar(position, { value, range, type }, ancestors) {
        if (typeof value !== "string" || !range) return;
        const [start, end] = range;
        const isBlock = type === "BLOCK_FOLDED" || type === "BLOCK_LITERAL";
        const scalar = {
          value: isBlock ? value.trim() : value,
          untrimmedValue: value,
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
  path.reduce(
    (inner, key) => (isMapping(inner) && Object.hasOwn(inner, key) ? inner[key] : undefined),
    value,
  );

/** Merges mappings recursively. Any other value in `overrides`, even a list, replaces the old. */
export function deepMerge(base: object, overrides: object): Record<string, unknown> {
  const merged = Object.entries(overrides).map(([key, value]) => {
    const previous = valueAt(base, key);
    return [key, isMapping(previous) && isMapping(value) ? deepMerge(previous, value) : value];
  });
  return { ...base, ...Object.fromEntries(merged) };
}

/** Quotes a name from a cluster if it has unusual characters, such as a line break. */
export const quoteIfUnusual = (name: string) =>
  /^[\w./-]+$/.test(name) ? name : toPortableJson(name);

/** Encodes JSON, and also escapes what Go's YAML parser would refuse or fold as a line break. */
export function toPortableJson(
  value: unknown,
  replacer?: (key: string, value: unknown) => unknown,
): string {
  return JSON.stringify(value, replacer).replace(
    /[\u007f-\u009f\u2028\u2029\ufeff\ufffe\uffff]/g,
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
}

/** Quotes a string, so that every YAML parser reads it alike. */
export const quoteScalar = (value: string) => toPortableJson(value);
