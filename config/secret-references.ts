/** Finds 1Password references, SOPS values and plaintext secrets in YAML files. */

import { ConfigError, type Problem } from "./errors.ts";
import { docLink } from "./paths.ts";
import { type Scalar, scalarsIn } from "./yaml.ts";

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

/** Whether a value was encrypted by SOPS. */
export const isEncrypted = (value: unknown): value is string =>
  typeof value === "string" && value.startsWith("ENC[AES256_GCM,");

/** Whether a value is a 1Password reference, or was encrypted by SOPS. */
export const isReference = (value: unknown): value is string =>
  isEncrypted(value) || (typeof value === "string" && value.startsWith("op://"));

/** Blanks the `sops` section of each YAML document. Line numbers are preserved. */
export function withoutSopsMetadata(text: string): string {
  return text.replace(/^sops:\n(?:[ \t].*\n?|\n)*/gm, (block) =>
    block.includes(" mac: ENC[") ? block.replace(/.+/g, "") : block,
  );
}

/**
 * Lists the references in a YAML text.
 *
 * @throws {ConfigError} If one is malformed, or is in a position where it cannot be replaced.
 */
export function referencesIn(file: string, text: string): Reference[] {
  if (!/op:\/\/|ENC\[/.test(text)) return [];

  const references: Reference[] = [];
  const problems: Problem[] = [];
  for (const scalar of scalarsIn(text)) {
    if (!scalar.value.includes("op://") && !isEncrypted(scalar.value)) continue;
    const where = locationOf(file, scalar);
    const detail = checkReference(scalar);
    if (detail) problems.push({ path: where, detail });
    else references.push({ reference: scalar.value, file, where });
  }
  if (problems.length > 0) throw new ConfigError("secrets", problems);
  return references;
}

const locationOf = (file: string, { line, path }: Scalar) => `${file}:${line}: ${path}`;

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
  if (isKey || !isReference(value)) return "an op:// reference must be the entire value";
  const isComplete = /^op:\/\/[^/?]+(\/[^/?]+){2,3}(\?.*)?$/.test(value);
  return isComplete ? undefined : "expected op://<vault>/<item>/<field>";
}

/** Matches the names of keys and variables that usually hold a secret. */
const secretName =
  /pass(word|phrase)|secret|token|credential|(api|auth|private|shared|access|setup)_?key/i;

/** Matches a private key, a Kubernetes Secret, or a URL with credentials. */
const secretText = /PRIVATE KEY-----|^kind: Secret$|[?&]\w*token=|:\/\/[^\s/:@]+:[^\s/@]+@/im;

/** Matches an empty string, a path, a placeholder, a boolean, a number, a duration or prose. */
const harmlessValue = /^(|\/.*|<[\w.]+>|true|false|\d{1,5}[smh]?|.*\s.*)$/s;

/** Returns a warning for each value in a YAML text that looks like a plaintext secret. */
export function plainSecretsIn(file: string, text: string): Problem[] {
  const detail =
    "looks like a secret, and is visible in previews, stack outputs and the state. " +
    `Replace it with a reference: see ${docLink("guides/secrets.md")}`;
  return scalarsIn(text)
    .filter(looksSecret)
    .map((scalar) => ({ path: locationOf(file, scalar), detail }));
}

function looksSecret({ value, path, isKey }: Scalar): boolean {
  // Environment lists have entries such as TOKEN=abc.
  const [, name = path.split(".").at(-1) ?? "", content = value] = /^(\w+)=(.*)$/.exec(value) ?? [];
  const hasSecretName = (secretName.test(name) || name === "auth") && !harmlessValue.test(content);
  // "LS0t" is the start of any PEM block in base64.
  const decoded = value.startsWith("LS0t") ? Buffer.from(value, "base64").toString("utf8") : value;
  return !isKey && !isReference(value) && (hasSecretName || secretText.test(decoded));
}
