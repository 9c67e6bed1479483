/** Finds the secrets in machine configs that are not in the bundle, such as registry passwords. */
import type { Documents } from "../machine-config.ts";
import { isPlaceholder } from "../placeholders.ts";
import { isMapping, textsIn } from "../yaml.ts";

const secretPaths = [
  /(pass(word|wd|phrase)|token|secret|credentials?|auth(key|orization)?)$/i,
  /(api|access|setup|private|preshared)_?key$/i,
  /\.(clientIdentity|ca|\w+CA|serviceAccount)\.key$/,
  // A service's file can hold a password in any syntax: `MONITOR ups@host 1 user <password>`.
  /^ExtensionServiceConfig .*\.configFiles\.\d+\.content$/,
];

/** A private key, a password in a URL, a Kubernetes Secret, or Docker credentials. */
const secretContent = /PRIVATE KEY-|:\/\/[^/\s:@]+:[^/\s@]+@|\bkind"?: *["']?Secret\b|"auth"\s*:/;

const secretWord = /pass(word|wd|phrase)|token|secret|\w_key|(api|auth|access)-?key|credential/i;

/** A key that refers to a secret or configures its use, such as `secretName` or `tokenFile`. */
const referringKey = /(name|namespace|ref|file|path|dir|seconds|ttl)$/i;

/** A boolean, nothing, a variable, or the start of a nested mapping. */
const harmlessValue =
  /^(["']?(true|false|null|\$[({]\w+[)}]|)["']?\s*([,}]|$)|\[\]|\{\}|[-[{ ]*"?[\w./-]+"?:(\s|$))/;

/** `key: value` and `key=value`, whose value may be on the next line. */
const assignment = /(?<![\w-])([\w-]+)["']?[ \t]*[:=](?=\s*(.*))/g;

/** A container's environment variable. */
const variable = /\bname"?: *["']?([\w-]+)["']?,?\s+"?value"?:\s*(.*)/g;

/** Whether a file, manifest or argument appears to contain a secret. */
export function containsSecret(text: string): boolean {
  if (secretContent.test(text)) return true;
  return [...text.matchAll(assignment), ...text.matchAll(variable)].some(
    ([, key = "", value = ""]) =>
      secretWord.test(key) && !referringKey.test(key) && !harmlessValue.test(value),
  );
}

/** A boolean, a port or an address. */
const neverSecret = /^(true|false|\d{0,5}|[\d.:/]*[.:/][\d.:/]*)$/;

/** Replaces secrets with references. Equal values share one, so nodes can still share a patch. */
export class SecretExtractor {
  /** The secrets found so far, by reference. */
  readonly values = new Map<string, string>();
  readonly #vault: string;
  readonly #known: readonly string[];

  /** @param known - Values that are secret wherever they appear. */
  constructor(vault: string, known: readonly string[]) {
    this.#vault = vault;
    this.#known = known;
  }

  /** @param base - The node's config without patches, none of whose values is a secret. */
  extract(documents: Documents, base: Documents): Documents {
    const defaults = new Set(textsIn([...base.values()]));
    const walk = (value: unknown, path: string): unknown => {
      if (Array.isArray(value)) return value.map((item, index) => walk(item, `${path}.${index}`));
      if (isMapping(value)) {
        return Object.fromEntries(
          Object.entries(value).map(([key, child]) => [key, walk(child, `${path}.${key}`)]),
        );
      }
      const isSecret =
        typeof value === "string" && !defaults.has(value) && this.#isSecret(value, path);
      return isSecret ? this.#referenceFor(value, path) : value;
    };
    return new Map([...documents].map(([id, content]) => [id, walk(content, id)]));
  }

  #isSecret(value: string, path: string): boolean {
    if (neverSecret.test(value) || isPlaceholder(value)) return false;
    return (
      secretPaths.some((pattern) => pattern.test(path)) ||
      containsSecret(value) ||
      this.#known.some(
        (secret) => value === secret || (secret.length > 3 && value.includes(secret)),
      )
    );
  }

  #referenceFor(value: string, path: string): string {
    for (const [reference, known] of this.values) if (known === value) return reference;
    const name = `op://${this.#vault}/patches/${path.replace(/\W+/g, "-").replace(/^-/, "")}`;
    const reference = this.values.has(name) ? `${name}-${this.values.size + 1}` : name;
    this.values.set(reference, value);
    return reference;
  }
}
