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
import { ConfigError, pathOf } from "./errors.ts";

/** YAML as kubectl, Helm and Flux read it: version 1.1, but 12:30 and 2026-01-02 are texts. */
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
      // Pulumi hands numbers on as floating-point ones.
      if (/^\d+$/.test(digits) && !Number.isSafeInteger(value))
        onError("a number of so many digits would be rounded; put it in quotes");
      return sign === "-" ? 0 - value : value;
    },
  },
  {
    tag: "tag:yaml.org,2002:merge",
    default: "key",
    test: /^<<$/,
    // Go replaces the keys that stand before `<<`; the package `yaml` keeps them.
    resolve: () =>
      Object.assign(new YamlScalar(Symbol("<<")), {
        addToJSMap: ({ doc }: { doc: Document }, map: object, value: Node) => {
          Object.assign(map, ...[value.toJS(doc)].flat().reverse());
        },
      }),
  },
];

interface Reading {
  /** An error does not quote the text. */
  readonly secret?: boolean;
  /** The text is for Kubernetes or Helm, not for Talos or Pulumi. */
  readonly kubernetes?: boolean;
}

/** The value of one YAML document. */
export function parseYaml(file: string, text: string, reading: Reading = {}): unknown {
  const [document, second] = parseDocuments(file, text, reading);
  if (second)
    throw new ConfigError(file, [
      { path: `line ${second.line}`, repair: "a second document begins here; this file holds one" },
    ]);
  return document?.content ?? undefined;
}

/** The documents of a text, each with the line on which it begins. */
export function parseDocuments(
  file: string,
  text: string,
  { secret, kubernetes }: Reading = {},
): { line: number; content: unknown }[] {
  const lines = new LineCounter();
  const parsed = parseAllDocuments(text, {
    ...{ lineCounter: lines, prettyErrors: false, logLevel: "silent" },
    ...(kubernetes
      ? { schema: "failsafe", customTags: kubernetesTags, resolveKnownTags: false }
      : { merge: true }),
  });
  const documents = Array.isArray(parsed) ? (parsed as Document.Parsed[]) : [];
  const problems = documents.flatMap(({ errors }) =>
    errors.map(({ message, code, pos }) => ({
      path: `line ${lines.linePos(pos[0]).line}`,
      repair: `is not valid YAML: ${secret ? code : message.split("\n", 1)[0]}`,
    })),
  );
  if (problems.length > 0) throw new ConfigError(file, problems);
  return documents.map((document) => {
    const { line } = lines.linePos(document.contents?.range[0] ?? 0);
    try {
      return { line, content: document.toJS({ maxAliasCount: 10_000 }) as unknown };
    } catch {
      throw new ConfigError(file, [
        { path: `line ${line}`, repair: "has an alias that names nothing, or far too much" },
      ]);
    }
  });
}

export function isMapping(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** A text in a YAML document, and where it stands. */
export interface Scalar {
  readonly value: string;
  readonly line: number;
  /** The keys that lead to it, such as `machine.network.interfaces[0].wireguard.privateKey`. */
  readonly path: string;
  readonly isKey: boolean;
}

/** Replaces texts of YAML documents where they stand. Everything else stays as it was written. */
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
        const path = () => pathTo(position, ancestors);
        const scalar = {
          value: isBlock ? value.trim() : value,
          line: lines.linePos(start).line,
          isKey: position === "key",
          get path() {
            return path();
          },
        };
        const replacement = replace(scalar);
        // Any JSON string is a YAML string on one line. A block's range takes the line break along.
        if (replacement !== undefined)
          edits.push({
            start,
            end,
            replacement: JSON.stringify(replacement) + (isBlock ? "\n" : ""),
          });
      },
    });
  }
  return edits.reduceRight(
    (edited, { start, end, replacement }) =>
      edited.slice(0, start) + replacement + edited.slice(end),
    text,
  );
}

function pathTo(position: number | string | null, ancestors: readonly unknown[]): string {
  const path = ancestors.flatMap((ancestor, index): PropertyKey[] => {
    if (isPair(ancestor)) return isScalar(ancestor.key) ? [String(ancestor.key.value)] : [];
    if (!isSeq(ancestor)) return [];
    const next = ancestors[index + 1];
    return [next === undefined ? Number(position) : ancestor.items.indexOf(next)];
  });
  return pathOf(path);
}

/** All texts in a value, however deep. */
export const textsIn = (value: unknown): string[] =>
  typeof value === "string"
    ? [value]
    : typeof value === "object" && value !== null
      ? Object.values(value).flatMap(textsIn)
      : [];

export const valueAt = (value: unknown, ...path: string[]): unknown =>
  path.reduce((inner, key) => (isMapping(inner) ? inner[key] : undefined), value);
