/** Warns of secrets that are written in plain text in patches, values, manifests and schematics. */
import { dirname, resolve } from "node:path";
import { formatKeyPath, type Problem } from "../../util/config-error.ts";
import { docLink } from "../../util/paths.ts";
import { isMapping } from "../../util/values.ts";
import { type Scalar, scalarsIn } from "../../util/yaml-scalars.ts";
import { kindOf, listAt, locate, mappingAt, type SourceDocument } from "../apps/documents.ts";
import type { DeclaredSchematic } from "../machines/schematic.ts";
import { seemsToContainSecret } from "./detection.ts";
import { hasPlainSecret } from "./inline-manifests.ts";
import { isPlaceholder } from "./placeholders.ts";
import { findCommitRisk, isPrivateFile } from "./plaintext-files.ts";
import { embeddedReferencesIn, isReference, locationOf, secretName } from "./references.ts";

/** Matches the keys whose value is a secret, whatever it looks like. */
const alwaysSecret = /^(password|passphrase|privateKey|presharedKey)$/;

/** Matches an empty string, a path, a boolean, a number, a duration or prose, but not base64. */
const harmlessValue = /^(|\/[^+=]*|true|false|\d{1,5}[smh]?|.*\s.*)$/s;

/** Returns a warning for each value in a patch that looks like a plaintext secret. */
export function plainSecretsIn(file: string, text: string): Problem[] {
  const detail =
    "looks like a secret. Unless git ignores the patch, it is visible in previews. " +
    `Replace it with a reference: see ${docLink("guides/secrets.md")}`;
  return scalarsIn(text)
    .filter(looksSecret)
    .map((scalar) => ({ path: locationOf(file, scalar), detail }));
}

/**
 * Returns the values that look like secrets in a patch that git ignores. Those of a tracked patch
 * are not hidden, or a pull request could use them to hide its edits from the preview. A new patch
 * counts as tracked, or `git add` would change the inputs of Pulumi's resources.
 */
export function privateSecretsIn(root: string, file: string, text: string): string[] {
  const values = scalarsIn(text)
    .filter(looksSecret)
    .map(({ value }) => value);
  return values.length > 0 && isPrivateFile(root, file) ? values : [];
}

function looksSecret({ value, path, isKey }: Pick<Scalar, "value" | "path" | "isKey">): boolean {
  if (isKey || !value || isReference(value) || isPlaceholder(value)) return false;
  if (embeddedReferencesIn(value).length > 0) return hasPlainSecret(value);
  const key = path.split(".").at(-1) ?? "";
  if (alwaysSecret.test(key) || isSecretSetting(key, value)) return true;
  // Environment lists have entries such as TOKEN=abc.
  const [, variable, content = ""] = /^(\w+)=(.+)$/.exec(value) ?? [];
  if (variable && secretName.test(variable)) return isSecretSetting(variable, content);
  return hasPlainSecret(value);
}

const isSecretSetting = (name: string, value: string) =>
  (secretName.test(name) || name === "auth") && !harmlessValue.test(value);

/**
 * Matches the keys of Helm values that may hold a secret. Any other ending, as in `secretName` or
 * `tokenUrl`, says where a secret is, or how it is used.
 */
const mayHoldSecret = /^(?!existing).*(pass(word|phrase)|secret|token|credentials?|key)$/i;

/** Matches the keys whose value is a secret in some charts, and the name of a Secret or of its key in others. */
const mayNameSecret = /secret|credential|(password|token|key)_?key/i;

/** Matches a name that is made of words, such as `db-login` or `ADMIN_PASSWORD`. */
const nameOfWords = /^[A-Za-z]+\d{0,2}([._/-]([A-Za-z]+\d{0,2}|s3|k8s))*$/;

/** Matches a template of Helm, or a variable of Flux, a shell or Grafana. */
const expression = /\{\{.*?\}\}|\$\$?(\{[^}]*\}|\(\w+\)|__\w+\{[^}]*\}|[A-Z_]+\b)/g;

const secretKind = /\bkind"?: *["']?Secret\b/g;

/** Returns a warning for each of a release's Helm values that looks like a plaintext secret. */
export function plainSecretsInValues(file: string, values: unknown): Problem[] {
  const detail =
    "looks like a secret. Unless git ignores the file, it is visible in previews. Put it in a " +
    `Secret, and refer to that by name: see ${docLink("guides/add-an-app.md#add-a-secret")}`;
  const find = (value: unknown, path: PropertyKey[], key: string): string[] => {
    if (Array.isArray(value))
      return value.flatMap((item, index) => find(item, [...path, index], key));
    if (!isMapping(value)) return isSecretValue(key, value) ? [formatKeyPath(path)] : [];
    // An environment variable has its name beside its value.
    const keyOf = (name: string) => (name === "value" ? String(value.name ?? key) : name);
    return Object.entries(value).flatMap(([name, child]) =>
      find(child, [...path, name], keyOf(name)),
    );
  };
  return find(values, [], "").map((path) => ({ path: `${file}: ${path}`, detail }));
}

function isSecretValue(key: string, written: unknown): boolean {
  if (typeof written !== "string") return typeof written === "number" && /password$/i.test(key);
  const value = written.replace(expression, "").trim();
  const isReferring =
    !mayHoldSecret.test(key) ||
    (mayNameSecret.test(key) && nameOfWords.test(value)) ||
    value !== written.trim();
  if (!isReferring) return looksSecret({ value, path: key, isKey: false });
  // Without its key, a value is judged by its content alone. A Secret without data is a reference.
  const content = /\b(data|stringData)\b/.test(value) ? value : value.replace(secretKind, "");
  return looksSecret({ value: content.replaceAll(":@", "@"), path: "", isKey: false });
}

/** Returns a warning for each value in the schematics that looks like a secret. */
export function schematicSecretWarnings(schematics: Iterable<DeclaredSchematic>): Problem[] {
  const detail =
    "looks like a secret. Image Factory shows a schematic to anyone who knows its ID, which is " +
    "in previews and machine configs. If Talos also takes the setting in a patch, move it there";
  const texts = new Map([...schematics].map(({ file, text }) => [file, text]));
  return [...texts].flatMap(([file, text]) =>
    scalarsIn(text)
      .filter(looksSecret)
      .map(({ path }) => ({ path: `${file}: ${path}`, detail })),
  );
}

/** Matches the keys of a Secret that usually accompany its secret values. */
const publicKey = /(\.crt|\.pub|known_hosts|user(name)?|host|port|region)$/i;

/** Warns of a Secret, or a kustomization's `secretGenerator`, whose values git could commit. */
export function manifestSecretWarnings(document: SourceDocument): Problem[] {
  const { path, content } = document;
  const generators = listAt(content, "secretGenerator");
  const entries =
    kindOf(document) === "Secret"
      ? ["data", "stringData"].flatMap((field) => Object.entries(mappingAt(content, field)))
      : generators.flatMap((generator) => listAt(generator, "literals")).map(splitAssignment);
  const inputs = generators
    .flatMap((generator) => [...listAt(generator, "files"), ...listAt(generator, "envs")])
    .map(splitAssignment)
    .filter(([key]) => !publicKey.test(key))
    .map(([key, file]) => resolve(dirname(path), file || key));

  const files = [...(entries.some(isPlainSecret) ? [path] : []), ...inputs];
  if (!files.some(findCommitRisk)) return [];
  const detail =
    "has a Secret's values in plain text, which git may commit. " +
    `Use references or SOPS: see ${docLink("guides/secrets.md")}`;
  return [{ path: locate(document), detail }];
}

function splitAssignment(entry: unknown): [key: string, value: string] {
  const [key = "", ...value] = String(entry).split("=");
  return [key, value.join("=")];
}

function isPlainSecret([key, written]: [string, unknown]): boolean {
  const value = String(written ?? "").trim();
  // Flux substitutes ${NAME}.
  if (!value || isReference(value) || /\$\{\w+/.test(value)) return false;
  return !publicKey.test(key) || seemsToContainSecret(value);
}
