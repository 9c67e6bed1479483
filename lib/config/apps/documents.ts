/** Kubernetes YAML documents that remember where they were written. */
import { relative, resolve } from "node:path";
import { ConfigError } from "../../util/config-error.ts";
import { readText } from "../../util/reader.ts";
import { isMapping, valueAt } from "../../util/values.ts";
import { parseDocuments } from "../../util/yaml.ts";
import { withoutSopsMetadata } from "../secrets/references.ts";

/** One document of a YAML file. */
export interface SourceDocument {
  /** The absolute path of the file. */
  readonly path: string;
  /** The path relative to the project, for messages. */
  readonly file: string;
  /** The text of the whole file. */
  readonly text: string;
  readonly line: number;
  readonly content: unknown;
}

/** Reads the non-empty documents of a file. A `List` is replaced by its items. */
export function readDocuments(
  root: string,
  location: string,
  options: { refusesInvisible?: boolean } = {},
): SourceDocument[] {
  const path = resolve(root, location);
  const file = relative(root, path);
  const text = withoutSopsMetadata(readText(root, path));
  return parseDocuments(file, text, { ...options, kubernetes: true }).flatMap(({ line, content }) =>
    expandList(content).map((item) => ({ path, file, text, line, content: item })),
  );
}

function expandList(content: unknown): unknown[] {
  if (content === null || content === undefined) return [];
  const isList = isMapping(content) && String(content.kind).endsWith("List") && "items" in content;
  return isList ? listAt(content, "items").flatMap(expandList) : [content];
}

/** Returns the value at a dotted path such as `spec.ref.tag`. */
export const fieldAt = (value: unknown, path: string) => valueAt(value, ...path.split("."));

/** Returns the non-empty string at a dotted path. */
export function stringAt(value: unknown, path: string): string | undefined {
  const found = fieldAt(value, path);
  return typeof found === "string" && found ? found : undefined;
}

/** Returns the list at a dotted path, or an empty one. */
export function listAt(value: unknown, path: string): unknown[] {
  const found = fieldAt(value, path);
  return Array.isArray(found) ? found : [];
}

/** Returns the mapping at a dotted path, or an empty one. */
export function mappingAt(value: unknown, path: string): Record<string, unknown> {
  const found = fieldAt(value, path);
  return isMapping(found) ? found : {};
}

/** Returns a document's `kind`. */
export const kindOf = ({ content }: SourceDocument) => stringAt(content, "kind");

/** Returns a document's `metadata.name`. */
export const objectNameOf = ({ content }: SourceDocument) => stringAt(content, "metadata.name");

/** Returns `<file>:<line>` of a document, or of the last of `needles`, searched for in order. */
export function locate({ file, text, line }: SourceDocument, ...needles: string[]): string {
  const lines = needles.length > 0 ? text.split("\n") : [];
  let current = line - 1;
  for (const needle of needles) {
    const rest = lines.slice(current);
    const offset = rest.findIndex(
      (each, index) => each.includes(needle) || (index > 0 && each.startsWith("---")),
    );
    if (!rest[offset]?.includes(needle)) break;
    current += offset;
  }
  return `${file}:${current + 1}`;
}

/** Creates an error about the field at a dotted path, with its file and line. */
export function fieldError(document: SourceDocument, path: string, detail: string): ConfigError {
  const keys = path.split(".").map((key) => `${key}:`);
  return new ConfigError(locate(document, ...keys), [{ path, detail }]);
}
