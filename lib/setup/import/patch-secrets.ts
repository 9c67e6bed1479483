/** Decides where the secrets of imported patches are stored, and encrypts them with SOPS. */
import { existsSync } from "node:fs";
import { relative, resolve } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { argv } from "../../clients/arguments.ts";
import { runProgram } from "../../clients/process.ts";
import { listAt } from "../../config/apps/documents.ts";
import {
  decryptValuesFile,
  encryptedPatchSecretsFile,
  patchSecretsFile,
} from "../../config/secrets/bundle.ts";
import type { SecretsByReference } from "../../config/secrets/references.ts";
import { UserError } from "../../util/errors.ts";
import { readExternalText, readOptionalText } from "../../util/reader.ts";
import { pluralize } from "../../util/strings.ts";
import { valueAt } from "../../util/values.ts";
import { parseDocuments } from "../../util/yaml.ts";
import type { Note } from "./notes.ts";
import type { PrivateFile } from "./private-values.ts";
import { containsAny } from "./secrets.ts";

/**
 * Encrypts each value for those who could decrypt it before. A value that is in none of the private
 * files is encrypted like the cluster's secrets, whose readers can get it from a node anyway.
 *
 * @param secretsSource - The value of `phoebe:secrets`.
 * @returns The SOPS file by its path in the stack's folder, and the values that stay out of git.
 * @throws {UserError} If SOPS fails.
 */
export async function encryptPatchSecrets(
  root: string,
  name: string,
  values: SecretsByReference,
  privateFiles: readonly PrivateFile[],
  secretsSource: unknown,
): Promise<{ files: [string, string][]; ignored: SecretsByReference; notes: Note[] }> {
  const fallback = typeof secretsSource === "string" ? [resolve(root, secretsSource)] : [];
  const sopsFilesOf = (value: string) => {
    const origins = privateFiles.filter((file) => containsAny(value, file.values));
    // Some users keep an ignored, decrypted copy of a SOPS file.
    const encrypted = origins.filter(({ type }) => type === "encrypted");
    const inGit = encrypted.flatMap((file) => file.values);
    const others = origins.flatMap((file) => file.values).filter((each) => !inGit.includes(each));
    if (containsAny(value, others)) return [];
    const paths = encrypted.length > 0 ? encrypted.map(({ path }) => path) : fallback;
    return paths.every((path) => keysOf(path).key_groups.length > 0) ? paths : [];
  };
  const ignored = new Map([...values].filter(([, value]) => sopsFilesOf(value).length === 0));
  const rest = new Map([...values].filter(([reference]) => !ignored.has(reference)));
  const note = (file: string, { size }: SecretsByReference, how: string): Note[] => {
    const detail = `holds ${pluralize(size, "secret")} of your patches, ${how}`;
    return size > 0 ? [{ path: `stacks/${name}/${file}`, detail, isInformation: true }] : [];
  };
  const notes = note(patchSecretsFile, ignored, "and every clone needs a copy");
  if (rest.size === 0) return { files: [], ignored, notes };

  const sources = [...new Set([...rest.values()].flatMap(sopsFilesOf))];
  const forWhom = `for the keys of ${sources.map((path) => relative(root, path)).join(" and ")}`;
  const file = `stacks/${name}/${encryptedPatchSecretsFile}`;
  const existing = readOptionalText(root, file);
  const isCurrent = existing && isDeepStrictEqual(await decryptValuesFile(root, file), rest);
  const text = isCurrent
    ? existing
    : await encrypt(rest, sources).catch((error) => {
        if (!(error instanceof UserError)) throw error;
        throw new UserError(
          `Nothing was written, because SOPS cannot encrypt ${file} ${forWhom}. Make sure that ` +
            `this computer can encrypt for each of those keys, and import again.\n${error.message}`,
        );
      });
  return {
    files: [[encryptedPatchSecretsFile, text]],
    ignored,
    notes: [
      ...notes,
      ...note(encryptedPatchSecretsFile, rest, isCurrent ? "as before" : `encrypted ${forWhom}`),
    ],
  };
}

/**
 * Encrypts values so that only someone who can decrypt all the sources can read them. The user's
 * `.sops.yaml` is not used, because its rule for the new path may have other keys, or may encrypt
 * only some fields.
 */
function encrypt(values: SecretsByReference, sources: readonly string[]): Promise<string> {
  const rules = distinct(sources.map(keysOf));
  // Without a threshold, SOPS demands a key of every group.
  const keys =
    rules.length === 1
      ? rules[0]
      : { key_groups: distinct(rules.flatMap((each) => each.key_groups)) };
  const config = { creation_rules: [{ ...keys, encrypted_regex: "^op:" }] };
  const args = argv`--config /dev/fd/3 --encrypt --input-type json --output-type yaml /dev/stdin`;
  const inputs = [Object.fromEntries(values), config].map((each) => JSON.stringify(each));
  return runProgram("sops", args, { inputs, reopensInput: true });
}

const distinct = <T>(items: readonly T[]) => [
  ...new Map(items.map((item) => [JSON.stringify(item), item])).values(),
];

/**
 * Converts each type of key from the form in a file's metadata to the form in `.sops.yaml`.
 *
 * @see https://getsops.io/docs/#key-groups
 */
const keyForms: Record<string, (key: Record<string, unknown>) => unknown> = {
  age: ({ recipient }) => recipient,
  pgp: ({ fp }) => fp,
  kms: ({ arn, role, context, aws_profile }) => ({ arn, role, context, aws_profile }),
  gcp_kms: ({ resource_id }) => ({ resource_id }),
  hckms: ({ key_id }) => ({ key_id }),
  azure_kv: ({ vault_url, name, version }) => ({ vaultUrl: vault_url, key: name, version }),
  hc_vault: (key) => `${key.vault_address}/v1/${key.engine_path}/keys/${key.key_name}`,
};

/** Returns a file's keys as a creation rule. Only a SOPS file in YAML or JSON has any groups. */
function keysOf(path: string) {
  const text = existsSync(path) && !path.endsWith(".env") ? readExternalText(path) : "";
  const metadata = valueAt(parseDocuments(path, text, { secret: true })[0]?.content, "sops");
  const groups = [metadata, ...listAt(metadata, "key_groups")].map((group) =>
    Object.entries(keyForms).flatMap(([type, convert]) => {
      const keys = (listAt(group, type) as Record<string, unknown>[]).map(convert).sort();
      return keys.length > 0 ? [[type === "azure_kv" ? "azure_keyvault" : type, keys]] : [];
    }),
  );
  return {
    key_groups: groups
      .filter((group) => group.length > 0)
      .map((group) => Object.fromEntries(group)),
    shamir_threshold: valueAt(metadata, "shamir_threshold"),
  };
}
