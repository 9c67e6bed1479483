/** Finds secrets in machine configs beyond the Talos secrets bundle, such as registry passwords. */

import { isIPv6 } from "node:net";
import { seemsToContainSecret } from "../../config/secrets/detection.ts";
import {
  copyableValuesOf,
  findSecretComments,
  findSecretSpans,
  hasPlainSecret,
  replaceSpans,
} from "../../config/secrets/inline-manifests.ts";
import { isMisplacedSecret, isPlaceholder } from "../../config/secrets/placeholders.ts";
import {
  replaceEmbeddedReferences,
  type SecretsByReference,
  takesEmbeddedReferences,
} from "../../config/secrets/references.ts";
import { hasWordsFrom, type TextTest } from "../../config/secrets/repository-texts.ts";
import { findSecretLines, secretForms, secretUrl } from "../../config/secrets/secret-lines.ts";
import { factAbout, type KeyPath, pathsOf } from "../../machine-config/lookup.ts";
import { type Documents, kindInKey } from "../../machine-config/read.ts";
import { anywhere } from "../../machine-config/settings.ts";
import { isCommon, registerSecrets } from "../../util/redact.ts";
import { matchesAny } from "../../util/strings.ts";
import { isMapping, stringsIn } from "../../util/values.ts";
import { isNodeIdentity } from "./sharing.ts";

const secretPaths = [
  /(pass(word|wd|phrase)|token|secret|credentials?|auth(key|orization)?)$/i,
  /(api|access|auth|setup|secret|encryption|private|preshared)[-_]?key$/i,
  /_(PASS|PSK|KEY)$/,
  anywhere.secret,
];

const portOrAddress = /^(\d{1,5}|[\d.:/]*[.:/][\d.:/]*)$/;

/** Whether a value is an IPv6 address or subnet in a field that Talos parses as it reads a patch. */
const isParsedIpv6 = (value: string, keys: KeyPath) =>
  isIPv6(value.replace(/\/\d+$/, "")) &&
  /^[A-Z].*\.(address|gateway|destination|source|subnet|except|allowedIPs)$/.test(keys.join("."));

/** Captures the value of `NAME=value`, unless it is a switch such as `1`, `off` or `true`. */
const variableValue = /^[A-Z][A-Z\d_]*=(?!true$|false$)(.{4,})$/;

/** Captures the name of an environment variable or an HTTP header in a field's path. */
const namedValue = /\b(?:env|variables|\w*[hH]eaders)\.(.+)$/;

const withoutLayout = (text: string) => text.trim().replace(/\s+/g, " ");

/** Lists the ways in which a template commonly writes a value. */
const spellingsOf = (secret: string) => [
  withoutLayout(secret),
  Buffer.from(secret).toString("base64"),
  encodeURIComponent(secret),
];

/**
 * Whether a text has one of the secrets, even indented or encoded. A short one, such as admin, must
 * be the whole text, or a variable's whole value.
 */
export function containsAny(text: string, secrets: readonly string[]): boolean {
  const flattened = withoutLayout(text);
  const spellings = secrets.filter((secret) => secret.trim().length > 5).flatMap(spellingsOf);
  const wholeValues = [text, variableValue.exec(text)?.[1]];
  return (
    secrets.some((secret) => wholeValues.includes(secret)) ||
    spellings.some((spelling) => flattened.includes(spelling))
  );
}

/**
 * Replaces secrets with 1Password-style `op://` references. Equal values get the same reference, so
 * that nodes can still share a patch.
 */
export class SecretExtractor {
  /** The secrets found so far, by reference. */
  readonly values: Map<string, string>;
  readonly #in1Password: SecretsByReference;
  readonly #vault: string;
  readonly #known: readonly string[];
  readonly #placeholders: ReadonlyMap<string, string>;
  readonly #isInGit: TextTest;

  /**
   * @param known - Values that are secret wherever they appear.
   * @param placeholders - The bundle's values. One becomes a reference where its placeholder would
   *   be refused.
   * @param in1Password - Values that already have a reference.
   * @param readable - The texts of the files that git does not ignore.
   */
  constructor(
    vault: string,
    known: readonly string[],
    placeholders: ReadonlyMap<string, string>,
    in1Password: SecretsByReference = new Map(),
    readable: readonly string[] = [],
  ) {
    this.#isInGit = hasWordsFrom(() => readable.join("\n"));
    this.values = new Map(in1Password);
    this.#in1Password = in1Password;
    this.#placeholders = placeholders;
    this.#vault = vault;
    this.#known = known;
  }

  /**
   * Returns a node's documents with each secret replaced by a reference.
   *
   * @param base - The node's config without patches, none of whose values is a secret.
   */
  extract(documents: Documents, base: Documents): Documents {
    const defaults = new Set(stringsIn([...base.values()]));
    const walk = (value: unknown, path: string, keys: KeyPath): unknown => {
      if (Array.isArray(value))
        return value.map((item, index) => walk(item, `${path}.${index}`, keys));
      if (isMapping(value)) {
        return Object.fromEntries(
          Object.entries(value).map(([key, child]) => [
            key,
            walk(child, `${path}.${key}`, [...keys, key]),
          ]),
        );
      }
      if (typeof value !== "string") return value;
      if (isMisplacedSecret(value, keys))
        return this.#referenceFor(this.#placeholders.get(value) ?? value, path);
      const isSecret = !defaults.has(value) && this.#isSecret(value, path, keys);
      return isSecret ? this.#hide(value, path, keys.join(".")) : value;
    };
    return new Map(
      [...documents].map(([id, content]) => [id, walk(content, id, id ? [kindInKey(id)] : [])]),
    );
  }

  /** Returns the reference that stands for a value, if there is one yet. */
  findReference(value: string): string | undefined {
    return [...this.values].find(([, known]) => known === value)?.[0];
  }

  /** Replaces as little of a secret text as its field allows. */
  #hide(text: string, path: string, field: string): string {
    return (
      (takesEmbeddedReferences(field) && this.#embedReferences(text, field)) ||
      (pathsOf("inlineManifests").includes(field) && this.#splitManifest(text, path)) ||
      this.#referenceFor(text, path)
    );
  }

  /** Replaces a text's values from 1Password. Undefined if the rest would still hold a secret. */
  #embedReferences(text: string, field: string): string | undefined {
    if (this.#known.includes(text) || text.includes("op://")) return undefined;
    const embedded = [...this.#in1Password]
      .filter(([, value]) => this.#isEmbeddable(value))
      .sort(([, a], [, b]) => b.length - a.length)
      .reduce((rest, [name, value]) => rest.replaceAll(value, () => `{{ ${name} }}`), text);
    // A value may also have matched within a reference.
    const filled = replaceEmbeddedReferences(embedded, (name) => this.#in1Password.get(name) ?? "");
    if (embedded === text || filled !== text) return undefined;
    const rest = replaceEmbeddedReferences(embedded, () => " ");
    const hasSecret =
      hasPlainSecret(embedded) ||
      this.#hasSuspectLine(embedded.replace(/^.*\{\{ op:.*$/gm, ""), field) ||
      this.#hasKnownSecret(rest) ||
      // A secret may be too short to search for, or may have had the replaced value as a part.
      this.#known.some((secret) => text.includes(secret) && !this.#isEmbeddable(secret));
    return hasSecret ? undefined : embedded;
  }

  #isEmbeddable(value: string): boolean {
    return !isCommon(value) && [...this.#in1Password.values()].includes(value);
  }

  #isSecret(value: string, path: string, keys: KeyPath): boolean {
    if (["", "true", "false"].includes(value) || isPlaceholder(value)) return false;
    if (factAbout(keys, "secret") || matchesAny(secretPaths, path)) return true;
    // phoebe has to read a node's hostname and disk without any secrets.
    if (isNodeIdentity(keys, value)) return false;
    if (portOrAddress.test(value) || isParsedIpv6(value, keys))
      return anywhere.takesAnyText.test(path) && this.#hasKnownSecret(value);
    return (
      seemsToContainSecret(value) ||
      this.#hasKnownSecret(value) ||
      this.#hasSuspectLine(value, keys.join("."))
    );
  }

  /** Whether a text has a line that a plan would hide, and that git does not have yet. */
  #hasSuspectLine(text: string, field: string): boolean {
    if (pathsOf("inlineManifests").includes(field)) return this.#hasSecretForm(text);
    const name = namedValue.exec(field)?.[1];
    if (!name && !takesEmbeddedReferences(field))
      return secretUrl.test(text) && !this.#isInGit(text);
    const lines = text.split("\n");
    const suspects = [...findSecretLines(name ? `${name}=${text}` : text)];
    return suspects.some((index) => !this.#isInGit(lines[index] ?? ""));
  }

  /** A manifest has many harmless fields named `key` or `secret`, so only a value's form counts. */
  #hasSecretForm(text: string): boolean {
    return text.split("\n").some((line) => matchesAny(secretForms, line) && !this.#isInGit(line));
  }

  #hasKnownSecret(text: string): boolean {
    return containsAny(text, this.#known);
  }

  /** Replaces only a manifest's secret values. Undefined if the rest would still hold a secret. */
  #splitManifest(text: string, path: string): string | undefined {
    if (this.#known.includes(text)) return undefined;
    const copyable = copyableValuesOf(findSecretSpans(text, () => false) ?? []);
    const hasSecret = (part: string) =>
      this.#hasKnownSecret(part) ||
      this.#hasSecretForm(part) ||
      copyable.some((value) => part.includes(value));
    const values = findSecretSpans(text, hasSecret);
    if (!values || text.includes("op://")) return undefined;
    const spans = [...values, ...findSecretComments(text, values)].sort(
      (a, b) => a.start - b.start,
    );
    if (hasSecret(replaceSpans(text, spans, () => ""))) return undefined;
    return replaceSpans(text, spans, ({ value, name }) => {
      const reference = this.#referenceFor(value, `${path.replace(/\.\w+$/, "")}.${name}`);
      return `{{ ${reference} }}`;
    });
  }

  #referenceFor(value: string, path: string): string {
    registerSecrets([value]);
    const existing = this.findReference(value);
    if (existing) return existing;
    // A key or a document's name can be secret too, such as a registry's hostname.
    const publicPath = this.#known
      .filter((secret) => secret.length > 3)
      .reduce((text, secret) => text.replaceAll(secret, ""), path);
    const name = `op://${this.#vault}/patches/${publicPath.replace(/\W+/g, "-").replace(/^-/, "")}`;
    // A reference that is used twice would give one node the secret of another.
    let reference = name;
    for (let count = this.values.size + 1; this.values.has(reference); count++)
      reference = `${name}-${count}`;
    this.values.set(reference, value);
    return reference;
  }
}
