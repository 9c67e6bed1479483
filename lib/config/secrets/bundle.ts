/** Reads, validates and resolves the secrets bundle that `phoebe:secrets` names. */

import { existsSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { z } from "zod";
import { argv } from "../../clients/arguments.ts";
import { runProgram } from "../../clients/process.ts";
import { currentSecretsAdvice } from "../../machine-config/immutable.ts";
import { shellPath } from "../../util/command-line.ts";
import { ConfigError, type Problem, parseWith } from "../../util/config-error.ts";
import { UserError } from "../../util/errors.ts";
import { readArgument } from "../../util/files.ts";
import { readExternalText, readOptionalText } from "../../util/reader.ts";
import { registerSecrets } from "../../util/redact.ts";
import { valueAt } from "../../util/values.ts";
import { parseDocuments, parseYaml } from "../../util/yaml.ts";
import { replaceScalars, scalarsIn } from "../../util/yaml-scalars.ts";
import { decodeSetting, type SecretsSource, secretsSourceOf } from "../schema.ts";
import { readProjectSettings, stackFiles } from "../settings.ts";
import { findBundleProblems } from "./bundle-checks.ts";
import { runSecretsCommand, withPromptAdvice } from "./command.ts";
import type { ReferenceResults } from "./onepassword.ts";
import { assertKeptOutOfGit, fileModeWarnings } from "./plaintext-files.ts";
import {
  isEncrypted,
  isReference,
  type Reference,
  referencesIn,
  type SecretsByReference,
  withoutSopsMetadata,
} from "./references.ts";

const requiredString = z
  .string({ error: "expected a string" })
  .trim()
  .min(1, { error: "is empty" });
const keyPair = z.strictObject(
  { crt: requiredString, key: requiredString },
  { error: "expected crt and key" },
);

/** The format of `talosctl gen secrets`. Each value may be a reference. */
export const bundleSchema = z.strictObject({
  cluster: z.strictObject({ id: requiredString, secret: requiredString }),
  secrets: z
    .strictObject({
      bootstraptoken: requiredString,
      secretboxencryptionsecret: requiredString.optional(),
      aescbcencryptionsecret: requiredString.optional(),
    })
    .refine((keys) => keys.secretboxencryptionsecret ?? keys.aescbcencryptionsecret, {
      path: ["secretboxencryptionsecret"],
      error: "expected the encryption key for Kubernetes Secrets",
    }),
  trustdinfo: z.strictObject({ token: requiredString }),
  certs: z.strictObject({
    etcd: keyPair,
    k8s: keyPair,
    k8saggregator: keyPair,
    k8sserviceaccount: z.strictObject({ key: requiredString }),
    os: keyPair,
  }),
});

/** A cluster's tokens, keys and CAs. Certificates and their keys are base64-encoded PEM. */
export type Bundle = z.output<typeof bundleSchema>;

/** Flattens a bundle into values with dotted keys, such as `certs.os.key`. */
export function bundleValues(bundle: Bundle): [key: string, value: string][] {
  const walk = (node: unknown, path: string): [string, string][] => {
    if (typeof node === "string") return [[path, node]];
    return Object.entries(node as object).flatMap(([key, member]) =>
      walk(member, path ? `${path}.${key}` : key),
    );
  };
  return walk(bundle, "");
}

/** Whether a dotted bundle key holds no secret: a certificate or the cluster's ID. */
export const isPublicValue = (key: string) => key === "cluster.id" || key.endsWith(".crt");

/** Lists a bundle's secrets. Kubernetes splits a token at its dot, so that half counts as one. */
export const privateValuesOf = (bundle: Bundle): string[] =>
  bundleValues(bundle)
    .filter(([key]) => !isPublicValue(key))
    .flatMap(([, value]) => [value, ...(/^\w{6}\.(\w{16})$/.exec(value)?.slice(1) ?? [])]);

/**
 * Reads and validates a secrets file, without resolving its references.
 *
 * @throws {ConfigError} If it is missing or invalid, or has plaintext that git could commit.
 */
export function readSecretsFile(
  root: string,
  file: string,
): { file: string; text: string; warnings: Problem[] } {
  const path = resolve(root, file);
  if (!existsSync(path)) {
    const detail =
      "there is no such file. For a running cluster, copy it from your backup, or " +
      `${currentSecretsAdvice}. For a new one, run talosctl gen secrets -o ${shellPath(file)}. To run a ` +
      "command, set { command: [program, argument, …] }";
    throw new ConfigError("configuration", [{ path: "secrets", value: file, detail }]);
  }

  const text = withoutSopsMetadata(readExternalText(path));
  const content = parseYaml(file, text, { secret: true });
  if (isReference(content)) return { file, text, warnings: [] };

  const bundle = parseWith(bundleSchema, content, file, { secret: true });
  const literals = bundleValues(bundle).filter(([, value]) => !isReference(value));
  const hasPlaintext = literals.some(([key]) => !isPublicValue(key));
  // Commands that need no secrets can still meet these, if another file repeats or includes them.
  registerSecrets(privateValuesOf(bundle).filter((value) => !isReference(value)));
  if (hasPlaintext) assertKeptOutOfGit(root, file);
  assertUsable(file, literals);
  return { file, text, warnings: hasPlaintext ? fileModeWarnings(root, file) : [] };
}

function assertUsable(file: string, values: Iterable<[key: string, value: string]>): void {
  const problems = findBundleProblems(new Map(values));
  if (problems.length === 0) return;
  const error = new ConfigError(file, problems);
  error.message += `\nDo not generate new secrets for a running cluster. Instead, ${currentSecretsAdvice}`;
  throw error;
}

/**
 * Checks that no other stack has the same secrets, since their nodes would join one etcd cluster.
 * It compares file names, commands and values as written, and resolves no reference.
 *
 * @throws {ConfigError} Names the other stack file.
 */
export function assertSecretsUnshared(
  root: string,
  stackFile: string,
  source: SecretsSource,
): void {
  // A copied stack file has the same ciphertext. The decrypted bundle must not reach the error.
  const written = isInConfig(source) ? readSource(root, stackFile) : source;
  const identifiers = new Set(identifiersOf(root, written));
  for (const other of stackFiles(root).values()) {
    if (other === stackFile) continue;
    if (!identifiersOf(root, readSource(root, other)).some((id) => identifiers.has(id))) continue;
    const detail =
      `${other} has the same secrets, so the two clusters would join each other. Run talosctl ` +
      "gen secrets -o <file> for the new cluster, and specify that file here";
    const value = isInConfig(source) ? undefined : source;
    throw new ConfigError(stackFile, [{ path: "secrets", value, detail }]);
  }
}

/** Whether the keys are a value in the stack's config. */
export const isInConfig = (source: SecretsSource) =>
  typeof source === "object" && "bundle" in source;

/** Lists the stacks whose files have their keys as such a value. */
export const listStacksWithBundle = (root: string): string[] =>
  [...stackFiles(root)]
    .filter(([, file]) => valueAt(readSource(root, file), "bundle") !== undefined)
    .map(([name]) => name);

/**
 * Checks that a bundle in the stack's config is not there in plain text.
 *
 * @throws {ConfigError} If the stack file or `Pulumi.yaml` shows it.
 */
export function assertBundleEncrypted(
  root: string,
  stackFile: string,
  source: SecretsSource,
): void {
  if (!isInConfig(source)) return;
  const written = [readSource(root, stackFile), readProjectSettings(root).secrets];
  if (!written.some((each) => typeof valueAt(each, "bundle") === "string")) return;
  const detail =
    "has the cluster's keys in plain text. Do not commit it. To encrypt them, run: " +
    "pulumi config set --secret --path phoebe:secrets.bundle < <secrets file>";
  throw new ConfigError(stackFile, [{ path: "secrets.bundle", detail }]);
}

/** Reads `phoebe:secrets` without validation, so that an invalid setting blocks no other stack. */
function readSource(root: string, stackFile: string): unknown {
  const content = parseYaml(stackFile, readOptionalText(root, stackFile) ?? "");
  const source = valueAt(content, "config", "phoebe:secrets");
  if (typeof source === "string") return decodeSetting("secrets", source);
  return (
    source ?? secretsSourceOf({ clusterName: valueAt(content, "config", "phoebe:clusterName") })
  );
}

/** Returns strings that two sources have in common only if they share secrets. */
function identifiersOf(root: string, source: unknown): string[] {
  if (typeof source !== "string") return [JSON.stringify(source)];
  const path = resolve(root, source);
  if (!existsSync(path)) return [path];
  const values = scalarsIn(withoutSopsMetadata(readExternalText(path)))
    .filter(({ isKey, value }) => !isKey && value.length > 8)
    .map(({ value }) => value);
  return [path, ...values];
}

/**
 * Reads the secrets bundle and resolves further references, with at most one call to 1Password.
 *
 * @param secretValuesFile - A JSON file of values by reference, which replaces 1Password and SOPS.
 * @throws {UserError} If a reference cannot be resolved, or the bundle is invalid.
 */
export async function openSecrets(
  root: string,
  source: SecretsSource,
  extraReferences: readonly Reference[],
  secretValuesFile?: string,
): Promise<{ bundle: Bundle; values: SecretsByReference }> {
  const { file, text } = readBundleText(root, source);
  const references = [...referencesIn(file, text), ...extraReferences];
  const values = secretValuesFile
    ? readValuesFile(root, secretValuesFile, references)
    : await resolveReferences(
        root,
        references,
        await readImportedValues(root, source, extraReferences),
      );
  registerSecrets(extraReferences.flatMap(({ reference }) => values.get(reference) ?? []));
  return { bundle: parseBundle(file, text, values), values };
}

/** Returns the text of a bundle, and as `file`, what errors call it. */
function readBundleText(root: string, source: SecretsSource): { file: string; text: string } {
  if (typeof source === "string") return readSecretsFile(root, source);
  if ("bundle" in source) return { file: "phoebe:secrets.bundle", text: source.bundle };
  const text = runSecretsCommand(root, source.command);
  return { file: "the output of the secrets command", text };
}

/**
 * Reads a bundle in order to store it elsewhere. Unlike {@link openSecrets}, it accepts plaintext
 * that git does not ignore.
 *
 * @param known - Values that have already been read.
 * @throws {UserError} If a reference cannot be resolved, or the bundle is invalid.
 */
export async function readBundleFile(
  path: string,
  known: SecretsByReference = new Map(),
): Promise<Bundle> {
  const text = withoutSopsMetadata(readArgument(path));
  return parseBundle(path, text, await resolveReferences(".", referencesIn(path, text), known));
}

function parseBundle(file: string, text: string, values: SecretsByReference): Bundle {
  const parse = (yaml: string) => parseYaml(file, yaml, { secret: true });
  const resolved = parse(replaceScalars(text, ({ value }) => values.get(value)));
  // The file may be a single reference to a field that holds the entire bundle.
  const content = isReference(parse(text)) ? parse(String(resolved)) : resolved;
  const bundle = parseWith(bundleSchema, content, file, { secret: true });
  registerSecrets(privateValuesOf(bundle));
  assertUsable(file, bundleValues(bundle));
  return bundle;
}

/** The SOPS file in which `phoebe import` stores the secrets that it extracts from patches. */
export const encryptedPatchSecretsFile = "patch-secrets.sops.yaml";

/** The ignored file for those secrets of patches that an import has no keys to encrypt for. */
export const patchSecretsFile = "patch-secrets.json";

/** Lists the folders of the stacks whose import may have written these references. */
function importFoldersOf(references: readonly string[]): string[] {
  const names = references.flatMap((each) => /^op:\/\/([\w-]+)\/patches\//.exec(each)?.[1] ?? []);
  return [...new Set(names)].map((name) => `stacks/${name}`);
}

/** Looks for `patchSecretsFile` next to the secrets file, then next to the patches directory. */
function findImportedValues(
  root: string,
  source: SecretsSource,
  references: readonly Reference[],
): string[] {
  const patchParents = references.flatMap(({ file }) => /^(.+)\/patches\//.exec(file)?.[1] ?? []);
  const folders = new Set([
    typeof source === "string" ? dirname(source) : ".",
    ...patchParents,
    ...importFoldersOf(references.map(({ reference }) => reference)),
  ]);
  return [...folders]
    .map((folder) => join(folder, patchSecretsFile))
    .filter((file) => existsSync(resolve(root, file)));
}

async function readImportedValues(
  root: string,
  source: SecretsSource,
  references: readonly Reference[],
): Promise<SecretsByReference> {
  const [plain] = findImportedValues(root, source, references);
  if (plain) assertKeptOutOfGit(root, plain);
  const values = plain ? [...parseValuesFile(resolve(root, plain))] : [];
  for (const folder of importFoldersOf(references.map(({ reference }) => reference))) {
    const file = join(folder, encryptedPatchSecretsFile);
    if (existsSync(resolve(root, file))) values.push(...(await decryptValuesFile(root, file)));
  }
  return new Map(values);
}

/**
 * Reads a SOPS file of values by reference.
 *
 * @throws {UserError} If it cannot be decrypted.
 */
export const decryptValuesFile = async (root: string, file: string) =>
  parseValuesFile(file, await runSops(root, file));

/** Asks 1Password. If that fails for an import's references, the error lists their file first. */
async function askOnePassword(root: string, references: string[]): Promise<ReferenceResults> {
  const { readReferences } = await import("./onepassword.ts");
  const adviceFor = (failed: readonly string[]) =>
    importFoldersOf(failed)
      .filter((folder) => existsSync(resolve(root, folder)))
      .map((folder) => join(folder, patchSecretsFile))
      .map(
        (file) =>
          `${file} ${existsSync(resolve(root, file)) ? "lacks a value" : "is missing"}. It holds ` +
          "your patches' secrets, and git ignores it. Copy it from your backup, or from the " +
          "computer that ran the import.\nIf you have moved those secrets to 1Password: ",
      )
      .join("");
  const results = await readReferences(references).catch((error) => {
    if (!(error instanceof UserError)) throw error;
    throw new UserError(adviceFor(references) + error.message);
  });
  return new Map(
    [...results].map(([reference, result]) => [
      reference,
      "value" in result ? result : { problem: adviceFor([reference]) + result.problem },
    ]),
  );
}

/**
 * Checks the files on this computer that hold the values of references, without reading them.
 *
 * @returns Warnings about their modes.
 * @throws {ConfigError} If git could commit one.
 */
export function checkValuesFiles(
  root: string,
  { secrets, secretValuesFile }: { secrets: SecretsSource; secretValuesFile?: string },
  references: readonly Reference[],
): Problem[] {
  const files = secretValuesFile
    ? [secretValuesFile].filter((file) => existsSync(resolve(root, file)))
    : findImportedValues(root, secrets, references);
  for (const file of files) assertKeptOutOfGit(root, file);
  return files.flatMap((file) => fileModeWarnings(root, file));
}

/** Reads a JSON file of secrets with the YAML parser, because JSON.parse quotes input in errors. */
function parseValuesFile(path: string, text = readExternalText(path)): SecretsByReference {
  assertNoComment(path, text);
  const content = parseYaml(path, text, { secret: true });
  // The error names no key, because the path may be a link to any file.
  const values = z.record(z.string(), z.string());
  const schema = z.custom<Record<string, string>>((input) => values.safeParse(input).success, {
    error: "expected a JSON object of strings",
  });
  return new Map(Object.entries(parseWith(schema, content, path, { secret: true })));
}

/** Refuses a comment in JSON, which the YAML parser would take for a part of a key or a value. */
function assertNoComment(path: string, json: string): void {
  const index = json
    .split("\n")
    .findIndex((line) =>
      /(^|[\s,{}])\/[/*]/.test(line.replace(/\\./g, "").replace(/"[^"]*"|#.*/g, " ")),
    );
  if (index < 0) return;
  const detail = "has a comment, which JSON does not allow. Remove it";
  throw new ConfigError(path, [{ path: `line ${index + 1}`, detail }]);
}

/** Takes every value from one file, so that no secret store is queried. */
function readValuesFile(
  root: string,
  file: string,
  references: readonly Reference[],
): SecretsByReference {
  const path = resolve(root, file);
  if (!existsSync(path)) throw new UserError(`phoebe:secretValuesFile: ${file} does not exist.`);
  assertKeptOutOfGit(root, file);
  const values = parseValuesFile(path);

  const problems = references
    .filter(({ reference }) => !values.has(reference))
    .map(({ reference, where }) => ({
      path: where,
      value: reference,
      detail: `is not in ${file}`,
    }));
  if (problems.length > 0) throw new ConfigError("secrets", problems);
  return values;
}

/** Resolves the references that `known` lacks, through SOPS and 1Password. */
async function resolveReferences(
  root: string,
  references: readonly Reference[],
  known: SecretsByReference,
): Promise<SecretsByReference> {
  const values = new Map(known);
  for (const { reference, file } of references) {
    if (!isEncrypted(reference) || values.has(reference)) continue;
    for (const [encrypted, plaintext] of await decryptFile(root, file))
      values.set(encrypted, plaintext);
  }

  const pending = references.filter(({ reference }) => !values.has(reference));
  const requests = [...new Set(pending.map(({ reference }) => reference))].filter(
    (reference) => !isEncrypted(reference),
  );
  const results: ReferenceResults =
    requests.length > 0 ? await askOnePassword(root, requests) : new Map();

  const problems: Problem[] = [];
  for (const { reference, where } of pending) {
    const result = results.get(reference) ?? { problem: "could not be resolved" };
    if ("value" in result) values.set(reference, result.value);
    else problems.push({ path: where, value: reference, detail: result.problem });
  }
  if (problems.length > 0) throw new ConfigError("secrets", problems);
  return values;
}

/** Returns the decrypted text of a SOPS file. */
function runSops(root: string, file: string): Promise<string> {
  return runProgram("sops", argv`--decrypt ${resolve(root, file)}`).catch(({ message }: Error) => {
    const [, reason = message] = /: FAILED *- \|(.*) Recovery failed/.exec(message) ?? [];
    throw new UserError(withPromptAdvice(`${file}: ${reason.replace(/[ |]+/g, " ").trim()}`));
  });
}

/** Runs SOPS on a file, and returns each encrypted value with its plaintext. */
async function decryptFile(root: string, file: string): Promise<[string, string][]> {
  const path = resolve(root, file);
  const decrypted = await runSops(root, file);
  return pairValues(
    parseDocuments(file, withoutSopsMetadata(readExternalText(path)), { secret: true }),
    parseDocuments(file, decrypted, { secret: true }),
  );
}

/** Pairs each encrypted value in a tree with the value at the same path in its decrypted copy. */
export function pairValues(encrypted: unknown, decrypted: unknown): [string, string][] {
  if (isEncrypted(encrypted)) return [[encrypted, String(decrypted)]];
  if (typeof encrypted !== "object" || encrypted === null) return [];
  return Object.entries(encrypted).flatMap(([key, child]) =>
    pairValues(child, (decrypted as Record<string, unknown> | undefined)?.[key]),
  );
}
