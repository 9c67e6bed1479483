/** Locates the secret values in an inline manifest, so that the rest of it can stay in git. */
import {
  isMap,
  isNode,
  isPair,
  isScalar,
  isSeq,
  parseAllDocuments,
  type Scalar,
  visit,
  type YAMLMap,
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
 * order of the text. Undefined if the manifest is not valid YAML, if a Secret has an entry that is
 * commented out, or if there is an alias, through which a Secret could take its value from anywhere.
 */
export function findSecretSpans(
  text: string,
  isKnownSecret: (value: string) => boolean,
): Span[] | undefined {
  const spans: Span[] = [];
  let hasAlias = false;
  let hasCommentedEntry = false;
  for (const document of parseAllDocuments(text, { logLevel: "silent" })) {
    if (document.errors.length > 0) return undefined;
    visit(document, {
      Alias() {
        hasAlias = true;
      },
      Map(_, map, ancestors) {
        if (isSecretData(ancestors) && seemsToHaveCommentedEntry(map)) hasCommentedEntry = true;
      },
      Scalar(position, scalar, ancestors) {
        if (position === "key" || scalar.value === null || scalar.value === "") return;
        const isInSecret = isSecretData(ancestors);
        const isSecret =
          isInSecret || isKnownSecret(String(scalar.value)) || seemsSecret(scalar, ancestors);
        if (!isSecret) return;
        const name = `${document.getIn(["metadata", "name"])}.${ancestors.findLast(isPair)?.key}`;
        spans.push({ ...locate(text, scalar), name, isInSecret });
      },
    });
  }
  return hasAlias || hasCommentedEntry ? undefined : spans;
}

/** Whether a comment in a mapping has the form `key: value`. */
const seemsToHaveCommentedEntry = (map: YAMLMap) =>
  [map, ...map.items.flatMap(({ key, value }) => [key, value])]
    .filter(isNode)
    .some(({ commentBefore = "", comment = "" }) =>
      /^[ #]*[\w.-]+: +\S+ *$/m.test(`${commentBefore}\n${comment}`),
    );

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

/** Whether a manifest has a secret that is no value, and so in no span, as in a comment. */
export function hasSecretOutside(text: string, spans: readonly Span[]): boolean {
  const comments = replaceSpans(text, spans, () => variable).match(/(?<=^|\s)#.*/g) ?? [];
  return seemsToContainSecret(comments.map((line) => line.replace(/^#+/, "")).join("\n"));
}

/** Whether a file or manifest with embedded references also has a secret in plain text. */
export function hasSecretBesideReferences(text: string): boolean {
  const masked = replaceEmbeddedReferences(text, () => variable);
  const spans = /\bkind"?:/.test(masked) ? findSecretSpans(masked, () => false) : undefined;
  return spans ? spans.some(({ value }) => value !== variable) : seemsToContainSecret(masked);
}
