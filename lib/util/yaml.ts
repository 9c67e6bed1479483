/** Parses the user's YAML files, with errors that name the line. */
import { type Document, LineCounter, type Node, parseAllDocuments } from "yaml";
import { ConfigError } from "./config-error.ts";
import { kubernetesTags } from "./yaml-dialect.ts";
import { assertFiniteTree, maxAliasedSize } from "./yaml-limits.ts";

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

/**
 * Parses a YAML stream into syntax trees, which hold their own syntax errors.
 *
 * @throws {ConfigError} If the text is nested so deeply that the parser fails.
 */
export function parseStream(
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

/**
 * The option with which the yaml library repeats a value instead of writing an anchor. Removing the
 * entry that has an anchor would break the rest of a generated file.
 */
export const withoutAnchors = { aliasDuplicateObjects: false } as const;
