/** Parses the user's YAML files, with errors that name the line. */
import { type Document, LineCounter, type Node, parseAllDocuments, type SchemaOptions } from "yaml";
import { ConfigError } from "./config-error.ts";
import { inputLimits, type YamlLimit } from "./input-limits.ts";
import { ambiguousTag, kubernetesTags } from "./yaml-dialect.ts";
import {
  findInnerMark,
  findKeyErrors,
  findNoBreakSpaces,
  findSyntaxErrors,
  type SyntaxProblem,
} from "./yaml-errors.ts";
import { assertFiniteTree, findExcess } from "./yaml-limits.ts";

interface ParseOptions {
  /** Keeps the content out of error messages. */
  readonly secret?: boolean;
  /** Parses the dialect of Kubernetes and Helm instead of YAML 1.2. */
  readonly kubernetes?: boolean;
  /** Reads each value but null as it is written, as Go does for a string field: `1.30`, `on`. */
  readonly asText?: boolean;
  /**
   * Refuses invisible characters that look like layout, even if the YAML stays valid. It is off by
   * default for Kubernetes, because what Flux applies or kustomize writes has to be read as it is.
   */
  readonly refusesInvisible?: boolean;
  /** Marks the values that Go reads otherwise than YAML 1.2 does, for `findAmbiguous`. */
  readonly marksAmbiguous?: boolean;
  /** The default is the limit of manifests for Kubernetes, and otherwise that of other files. */
  readonly limit?: YamlLimit;
}

/**
 * Parses a single YAML document. An empty one is undefined. Empty documents may follow it, but none
 * may precede it: Pulumi and Helm 3 read only the first document, even if it is empty.
 *
 * @param file - The name to use in error messages.
 * @throws {ConfigError} If the text is invalid or has several documents.
 */
export function parseYaml(file: string, text: string, options: ParseOptions = {}): unknown {
  const [document, ...others] = parseDocuments(file, text, options);
  const second = others.find(({ content }) => content !== null);
  if (!second) return document?.content ?? undefined;
  const detail = "starts a second document; only one is allowed. Remove the --- above it";
  throw new ConfigError(file, [{ path: `line ${second.line}`, detail }]);
}

/**
 * Parses a YAML stream. `line` is where a document starts, counted from 1.
 *
 * @throws {ConfigError} Lists the syntax errors by line.
 */
export function parseDocuments(
  file: string,
  text: string,
  options: ParseOptions = {},
): { line: number; content: unknown }[] {
  const { secret, kubernetes, refusesInvisible = !kubernetes, limit } = options;
  assertParsable(file, text, limit ?? (kubernetes ? inputLimits.manifest : inputLimits.yaml));
  const lines = new LineCounter();
  const documents = parseStream(file, text, {
    lineCounter: lines,
    prettyErrors: false,
    logLevel: "silent",
    ...dialectOf(options),
  });
  const budget = { size: inputLimits.aliasedSize, aliases: inputLimits.aliases };
  const assertNone = (problems: readonly SyntaxProblem[]) => {
    const described = problems.map(({ offset, reason }) => ({
      path: `line ${lines.linePos(offset).line}`,
      detail: `is not valid YAML: ${reason}`,
    }));
    if (described.length > 0) throw new ConfigError(file, described);
  };
  if (refusesInvisible) assertNone(findInnerMark(text));
  assertNone(findSyntaxErrors(documents, text, secret));
  return documents.map((document) => {
    const { line } = lines.linePos(document.contents?.range[0] ?? 0);
    const refuse = (detail: string, node?: Node) => {
      const path = `line ${node?.range ? lines.linePos(node.range[0]).line : line}`;
      return new ConfigError(file, [{ path, detail }]);
    };
    assertFiniteTree(document, budget, refuse);
    if (refusesInvisible && text.includes("\u00a0")) assertNone(findNoBreakSpaces(document));
    assertNone(findKeyErrors(document));
    try {
      return { line, content: document.toJS({ maxAliasCount: -1 }) as unknown };
    } catch {
      throw refuse("merges (<<) something that is not a mapping, or has a malformed !! value");
    }
  });
}

function dialectOf({ kubernetes, asText, marksAmbiguous }: ParseOptions): SchemaOptions {
  if (kubernetes)
    return { schema: "failsafe", customTags: kubernetesTags, resolveKnownTags: false };
  if (asText) return { schema: "failsafe", customTags: ["null"], merge: true };
  return {
    merge: true,
    customTags: marksAmbiguous ? (tags) => [ambiguousTag, ...tags] : undefined,
  };
}

/** Go's parsers refuse these too, apart from U+0085, which only they take for a line break. */
const controlCharacter = /(?![\t\n\r])\p{Cc}/u;

/** @throws {ConfigError} If a text is too large for its limit, or has a control character. */
export function assertParsable(
  file: string,
  text: string,
  limit: YamlLimit = inputLimits.yaml,
): void {
  const excess = findExcess(text, limit);
  if (excess) throw new ConfigError(file, [{ path: "the file", detail: excess }]);
  const index = text.search(controlCharacter);
  if (index < 0) return;
  const line = text.slice(0, index).split("\n").length;
  const detail = "has a control character. Remove it, and save the file as UTF-8 text";
  throw new ConfigError(file, [{ path: `line ${line}`, detail }]);
}

/**
 * Parses a YAML stream into syntax trees, which hold their own syntax errors. Duplicate keys are
 * not among those, because the library takes quadratic time to find them.
 *
 * @throws {ConfigError} If the text is nested so deeply that the parser fails.
 */
export function parseStream(
  file: string,
  text: string,
  options: Parameters<typeof parseAllDocuments>[1],
): Document.Parsed[] {
  try {
    return parseAllDocuments(text, { ...options, uniqueKeys: false });
  } catch (error) {
    // The parser recurses once per level of indentation that ends.
    if (!(error instanceof RangeError)) throw error;
    throw new ConfigError(file, [{ path: "the file", detail: "is nested too deeply" }]);
  }
}

/**
 * The option with which the yaml library repeats a value instead of writing an anchor. Removing the
 * entry that has an anchor would break the rest of a generated file.
 */
export const withoutAnchors = { aliasDuplicateObjects: false } as const;
