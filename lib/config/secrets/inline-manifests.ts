/** Locates the secret values in an inline manifest, so that the rest of it can stay in git. */
import {
  type Document,
  isMap,
  isPair,
  isScalar,
  isSeq,
  parseAllDocuments,
  type Scalar,
  visit,
} from "yaml";
import { seemsToContainSecret } from "./detection.ts";
import { replaceEmbeddedReferences } from "./references.ts";

/** A value as it is written in a manifest, without its quotes or its block header. */
export interface Span {
  readonly start: number;
  readonly end: number;
  readonly value: string;
  /** The name of its object and its key, such as `cilium-ca.ca.key`. */
  readonly name: string;
  /** Whether it is one of a Secret's values, and not only seems to be a secret. */
  readonly isInSecret: boolean;
}

/** Stands for a value that has been taken out. The detection of secrets takes it for a variable. */
const variable = "$(reference)";

/**
 * Returns the values of a manifest's Secrets, and any other value that seems to be a secret, in the
 * order of the text. Undefined if the manifest is not valid YAML, or if there is an alias, through
 * which a Secret could take its value from anywhere.
 */
export function findSecretSpans(
  text: string,
  isKnownSecret: (value: string) => boolean,
): Span[] | undefined {
  const spans: Span[] = [];
  let hasAlias = false;
  for (const document of parseAllDocuments(text, { logLevel: "silent", uniqueKeys: false })) {
    if (document.errors.length > 0) return undefined;
    visit(document, {
      Alias() {
        hasAlias = true;
      },
      Scalar(position, scalar, ancestors) {
        if (position === "key" || scalar.value === null || scalar.value === "") return;
        const isInSecret = isSecretData(ancestors);
        const isSecret =
          isInSecret ||
          isKnownSecret(String(scalar.value)) ||
          (!isDefinition(document) && seemsSecret(scalar, ancestors));
        if (!isSecret) return;
        const name = `${document.getIn(["metadata", "name"])}.${ancestors.findLast(isPair)?.key}`;
        spans.push({ ...locate(text, scalar), name, isInSecret });
      },
    });
  }
  return hasAlias ? undefined : spans;
}

/** Whether a document is a CRD, whose schema and descriptions only talk about secrets. */
const isDefinition = (document: Document) => document.get("kind") === "CustomResourceDefinition";

/** Matches a comment and the lines of comments below it, except the file name that Helm prints. */
const commentLines = /(?<=(?:^|\s)#)(?! Source: \S+$).*(?:\s*\n[ \t]*#.*)*/gm;

/**
 * Returns the comments that seem to hold a secret, and all comments of a Secret, where people note
 * an old or a decoded value.
 *
 * @param values - The result of {@link findSecretSpans}.
 */
export function findSecretComments(text: string, values: readonly Span[]): Span[] {
  const documents = parseAllDocuments(text, { logLevel: "silent", uniqueKeys: false });
  // A "#" within quotes or within a secret value starts no comment.
  const characters = text.split("");
  for (const { start, end } of values) characters.fill("x", start, end);
  for (const document of documents) {
    visit(document, {
      Scalar(_, { type, range }) {
        if (range && type?.startsWith("QUOTE")) characters.fill("x", range[0], range[1]);
      },
    });
  }

  const masked = characters.join("");
  return documents.flatMap((document, index) => {
    if (isDefinition(document)) return [];
    const offset = index === 0 ? 0 : document.range[0];
    const source = masked.slice(offset, documents[index + 1]?.range[0]);
    const hasSecret =
      document.get("kind") === "Secret" ||
      values.some(
        ({ start, isInSecret }) => isInSecret && start >= offset && start < offset + source.length,
      );
    return [...source.matchAll(commentLines)].flatMap(({ 0: lines, index: position }) => {
      const content = lines.replace(/^[ \t]*#+/gm, "");
      if (!/\w/.test(content) || !(hasSecret || seemsToContainSecret(content))) return [];
      const [start, value] = [offset + position + lines.search(/\S/), lines.trim()];
      const name = `${document.getIn(["metadata", "name"])}.comment`;
      return { start, end: start + value.length, value, name, isInSecret: false };
    });
  });
}

/** A shorter value, such as `kube-system`, may occur elsewhere in a manifest by coincidence. */
const minCopyLength = 12;

/** Returns the values of a manifest's Secrets, also decoded, that its other objects may repeat. */
export const copyableValuesOf = (spans: readonly Span[]): string[] =>
  spans
    .filter(({ isInSecret }) => isInSecret)
    .flatMap(({ value }) => [value, Buffer.from(value, "base64").toString().trim()])
    .filter(({ length }) => length >= minCopyLength);

/** Whether a value is below `data` or `stringData` of a Secret, which may be an item of a List. */
const isSecretData = (ancestors: readonly unknown[]) =>
  ancestors.some((pair, index) => {
    const object = ancestors[index - 1];
    const isData = isPair(pair) && ["data", "stringData"].includes(String(pair.key));
    return isData && isMap(object) && object.get("kind") === "Secret";
  });

/** Judges a value together with what names it: its key, its variable, or the flag before it. */
function seemsSecret(scalar: Scalar, ancestors: readonly unknown[]): boolean {
  const [owner, parent] = ancestors.slice(-2);
  const value = String(scalar.value);
  const key = String(ancestors.findLast(isPair)?.key ?? "");
  if (isSeq(parent)) {
    const previous = parent.items[parent.items.indexOf(scalar) - 1];
    const flag = isScalar(previous) && /^--[\w-]+$/.test(String(previous)) ? previous : "";
    return [`${flag} ${value}`, `${key}: ${value}`].some(seemsToContainSecret);
  }
  if (key === "kind") return false;
  const name = key === "value" && isMap(owner) ? (owner.get("name") ?? key) : key;
  // Registry credentials, which the detection only knows in JSON and TOML.
  if (name === "auth" && typeof scalar.value === "string") return true;
  return seemsToContainSecret(`${name}: ${value}`);
}

function locate(text: string, { range, type }: Scalar): Pick<Span, "start" | "end" | "value"> {
  const [from = 0, to = 0] = range ?? [];
  const source = text.slice(from, to);
  const isQuoted = type === "QUOTE_DOUBLE" || type === "QUOTE_SINGLE";
  const header = type?.startsWith("BLOCK") ? (/^.*\s*/.exec(source)?.[0] ?? "") : "";
  const value = isQuoted ? source.slice(1, -1) : source.slice(header.length).trimEnd();
  const start = from + (isQuoted ? 1 : header.length);
  return { start, end: start + value.length, value };
}

/** Replaces spans, which must be in the order of the text. */
export function replaceSpans(
  text: string,
  spans: readonly Span[],
  replace: (span: Span) => string,
): string {
  const parts = spans.map(
    (span, index) => text.slice(spans[index - 1]?.end ?? 0, span.start) + replace(span),
  );
  return parts.join("") + text.slice(spans.at(-1)?.end ?? 0);
}

/** Whether a comment has the form `key: value`. */
const isCommentedEntry = (comment: string) => /^[ #]*[\w.-]+: +\S+ *$/m.test(comment);

/** Whether a file or manifest has a secret in plain text. An embedded reference is none. */
export function hasPlainSecret(text: string): boolean {
  const masked = replaceEmbeddedReferences(text, () => variable);
  const values = /\bkind"?:/.test(masked) ? findSecretSpans(masked, () => false) : undefined;
  if (!values) return seemsToContainSecret(masked);
  if (values.some(({ value }) => value !== variable)) return true;
  return findSecretComments(masked, values).some(
    ({ value }) => isCommentedEntry(value) || seemsToContainSecret(value),
  );
}
