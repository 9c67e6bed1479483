/** Finds 1Password references and SOPS values in YAML files. */

import { ConfigError, type Problem } from "../../util/config-error.ts";
import { docLink } from "../../util/paths.ts";
import { type Scalar, scalarsIn } from "../../util/yaml-scalars.ts";

/** One occurrence of a secret reference. */
export interface Reference {
  /** `op://<vault>/<item>/<field>`, or a value that SOPS encrypted. */
  readonly reference: string;
  readonly file: string;
  /** `<file>:<line>: <key>`, for messages. */
  readonly where: string;
}

/** Plaintext secrets, keyed by their references. */
export type SecretsByReference = ReadonlyMap<string, string>;

/** The value of a reference, or why it could not be resolved. */
export type ReferenceResult = { value: string } | { problem: string };

/**
 * Turns the spelling of vals, `ref+op://…` with an optional final `+`, into that of 1Password.
 * Any other text is returned unchanged.
 *
 * @see https://github.com/helmfile/vals#expression-syntax
 */
export const withoutValsSyntax = (text: string) => text.replace(/^ref\+(op:\/\/.*?)\+?$/s, "$1");

/** Whether a 1Password reference has a vault, an item and a field. */
export const isCompleteReference = (reference: string) =>
  /^op:\/\/[^/?]+(\/[^/?]+){2,3}(\?.*)?$/.test(withoutValsSyntax(reference));

/** Whether a value was encrypted by SOPS. */
export const isEncrypted = (value: unknown): value is string =>
  typeof value === "string" && value.startsWith("ENC[AES256_GCM,");

/** Whether a value is a 1Password reference, or was encrypted by SOPS. */
export const isReference = (value: unknown): value is string =>
  isEncrypted(value) || (typeof value === "string" && withoutValsSyntax(value).startsWith("op://"));

/**
 * Matches a reference within a longer text, in the syntax of `op inject`, and captures it.
 *
 * @see https://developer.1password.com/docs/cli/secrets-template-syntax
 */
const embeddedReference = /\{\{ *(op:\/\/[^{}\n]*[^{}\s]) *\}\}/g;

/** Lists the references that are embedded in a text as `{{ op://… }}`. */
export const embeddedReferencesIn = (text: string): string[] =>
  [...text.matchAll(embeddedReference)].map(([, reference]) => reference as string);

/** Replaces each embedded reference. The result of `replace` is inserted without any quoting. */
export const replaceEmbeddedReferences = (text: string, replace: (reference: string) => string) =>
  text.replace(embeddedReference, (_, reference: string) => replace(reference));

/** Matches the path of a machine config's field that holds a file or an inline manifest. */
export const fileField = /(^|\.)(contents?|manifest)$/;

/**
 * Whether a field may have embedded references: a file, a manifest or a service's variable.
 *
 * @param path - Either within its document, or after the document's kind and without list indexes.
 */
export const takesEmbeddedReferences = (path: string) =>
  fileField.test(path) || /^(environment\[\d+\]|[A-Z]\w+\.environment)$/.test(path);

/** Blanks the `sops` section of each YAML document. Line numbers are preserved. */
export function withoutSopsMetadata(text: string): string {
  return text.replace(/^sops:\r?\n(?:[ \t].*\r?\n?|\r?\n)*/gm, (block) =>
    block.includes(" mac: ENC[") ? block.replace(/.+/g, "") : block,
  );
}

/**
 * Lists the references in a YAML text.
 *
 * @throws {ConfigError} If one is malformed, or is in a position where it cannot be replaced.
 */
export const referencesIn = (file: string, text: string) => findReferences(file, text, scalarsIn);

/** Like {@link referencesIn}, but also accepts embedded references where a field takes them. */
export const referencesInPatch = (file: string, text: string) =>
  findReferences(file, text, (yaml) => scalarsIn(yaml).flatMap(splitEmbeddedReferences));

/** Returns each embedded reference as a scalar of its own, and then the rest of the text. */
function splitEmbeddedReferences(scalar: Scalar): Scalar[] {
  const references = scalar.isKey ? [] : embeddedReferencesIn(scalar.value);
  if (references.length === 0 || !takesEmbeddedReferences(scalar.path)) return [scalar];
  // The prefix keeps the rest from counting as a whole reference.
  const rest = ` ${replaceEmbeddedReferences(scalar.value, () => "")}`;
  return [...references, rest].map((value) => ({ ...scalar, value }));
}

function findReferences(file: string, text: string, read: typeof scalarsIn): Reference[] {
  if (!/op:\/\/|ENC\[/.test(text)) return [];

  const references: Reference[] = [];
  const problems: Problem[] = [];
  for (const scalar of read(text)) {
    if (!scalar.value.includes("op://") && !isEncrypted(scalar.value)) continue;
    const where = locationOf(file, scalar);
    const detail = checkReference(scalar);
    if (detail) problems.push({ path: where, detail });
    else references.push({ reference: scalar.value, file, where });
  }
  if (problems.length > 0) throw new ConfigError("secrets", problems);
  return references;
}

/** Returns `<file>:<line>: <key>`, for messages. */
export const locationOf = (file: string, { line, path }: Scalar) => `${file}:${line}: ${path}`;

/** Returns why a reference is unusable, or undefined if it is valid. */
function checkReference({ value, path, isKey }: Scalar): string | undefined {
  if (isEncrypted(value)) {
    // Validation does not decrypt, so it needs the object's identity and all non-string values.
    const isIdentity = /^(apiVersion|kind|metadata\b.*)$/.test(path);
    if (!isIdentity && value.endsWith(",type:str]")) return undefined;
    return (
      `must not be encrypted. Encrypt only secret strings: ` +
      `see ${docLink("guides/secrets.md#use-sops")}`
    );
  }
  if (isKey || !isReference(value))
    return (
      "an op:// reference must be the entire value. Only in a patch's file, inline manifest or " +
      "environment list can it be a part, as {{ op://<vault>/<item>/<field> }}"
    );
  return isCompleteReference(value) ? undefined : "expected op://<vault>/<item>/<field>";
}

/** Matches the names of keys and variables that usually hold a secret. */
export const secretName =
  /pass(word|phrase)|secret|token|credential|(api|auth|private|shared|access|setup)_?key/i;
