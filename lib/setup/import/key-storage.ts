/** Decides where an imported stack keeps the cluster's keys. Plain text is the last resort. */
import { isDeepStrictEqual } from "node:util";
import { stringify } from "yaml";
import { type Bundle, bundleValues, isPublicValue } from "../../config/secrets/bundle.ts";
import { isReference, type SecretsByReference } from "../../config/secrets/references.ts";
import { attempt } from "../../util/errors.ts";
import { parseYaml } from "../../util/yaml.ts";
import type { Note } from "./notes.ts";

/** What an import writes for the cluster's keys. */
export interface KeyStorage {
  /** The value of `phoebe:secrets`. */
  readonly source: unknown;
  /** The files to commit, by their path in the stack's folder. */
  readonly files: readonly [string, string][];
  /** The content of the file that git ignores, if `source` is that file. */
  readonly plaintext?: Bundle;
  readonly notes: readonly Note[];
}

const referencesFile = "references.yaml";

/**
 * Keeps an existing source of the keys, or else refers to each key that 1Password has.
 *
 * @param name - The stack's name.
 * @param existing - The stack's `phoebe:secrets`, or a file of the repository that has the keys.
 * @param values - What the repository's references to 1Password stand for.
 */
export function chooseKeyStorage(
  name: string,
  bundle: Bundle,
  existing: unknown,
  values: SecretsByReference,
): KeyStorage {
  const ignoredFile = `stacks/${name}/talsecret.yaml`;
  if (existing !== undefined && existing !== ignoredFile)
    return { source: existing, files: [], notes: [] };

  const findReference = (matches: (value: string) => boolean) =>
    [...values].find(([, value]) => matches(value))?.[0];
  const parse = (text: string) => attempt(() => parseYaml("1Password", text, { secret: true }));
  const toWholeFile = findReference((value) => isDeepStrictEqual(parse(value), bundle));
  const referring: Bundle = JSON.parse(
    JSON.stringify(bundle),
    (_, member) => findReference((value) => value.trim() === member) ?? member,
  );
  const keys = bundleValues(referring).filter(([key]) => !isPublicValue(key));
  const missing = keys.filter(([, value]) => !isReference(value)).map(([key]) => key);

  if (existing === undefined && (toWholeFile || missing.length === 0)) {
    const path = `stacks/${name}/${referencesFile}`;
    const detail =
      "refers to this cluster's secrets in 1Password, so no plaintext copy was written";
    return {
      source: path,
      files: [[referencesFile, stringify(toWholeFile ?? referring, { lineWidth: 0 })]],
      notes: [{ path, detail, isInformation: true }],
    };
  }
  const plainCopy = { source: ignoredFile, files: [], plaintext: bundle, notes: [] };
  if (values.size === 0) return plainCopy;
  if (toWholeFile) {
    const detail =
      "has keys in plain text that 1Password has too. Set phoebe:secrets to a new file that " +
      `contains only ${toWholeFile}, and delete this file once a preview works`;
    return { ...plainCopy, notes: [{ path: ignoredFile, detail }] };
  }

  const detail =
    missing.length === 0
      ? "now only refers to 1Password. Delete any .bak file beside it once a preview works"
      : "has " +
        `${missing.length < keys.length ? missing.join(", ") : "the cluster's keys"} in plain ` +
        "text, because none of your references to 1Password has the same value as the nodes";
  // A later import recognizes the file by the cluster's ID.
  const plaintext = { ...referring, cluster: { ...referring.cluster, id: bundle.cluster.id } };
  return { source: ignoredFile, files: [], plaintext, notes: [{ path: ignoredFile, detail }] };
}
