/** Generates a lab's throwaway secrets. */
import { randomBytes } from "node:crypto";
import { existsSync, globSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { stringify } from "yaml";
import { readApps } from "../lib/config/apps/read.ts";
import { generateSecrets } from "../lib/config/machines/generate.ts";
import { patchDirectoriesOf } from "../lib/config/machines/patch-files.ts";
import { type Cluster, secretsSourceOf } from "../lib/config/schema.ts";
import { openSecrets } from "../lib/config/secrets/bundle.ts";
import {
  isReference,
  referencesIn,
  withoutSopsMetadata,
} from "../lib/config/secrets/references.ts";
import { readStackFile, type Settings } from "../lib/config/settings.ts";
import { pathOf } from "../lib/machine-config/lookup.ts";
import { projectRoot } from "../lib/util/paths.ts";
import { readText } from "../lib/util/reader.ts";
import { scalarsIn } from "../lib/util/yaml-scalars.ts";

/** The stack that needs secrets. */
export interface SecretsRequest {
  /** The folder of the stack's files. */
  readonly project: string;
  readonly stack: string;
  /** The stack's settings in the lab. */
  readonly cluster: Cluster;
  /** The absolute path of an etcd snapshot whose Secrets the lab has to decrypt. */
  readonly snapshot?: string;
  /** The real cluster's settings. They locate the secrets bundle that decrypts the snapshot. */
  readonly declaredSettings: Settings;
}

/**
 * Generates the secrets bundle and a value for each secret reference, keeping those that exist.
 * Only the etcd encryption keys are ever copied from another cluster, and only for a snapshot.
 */
export async function ensureSecrets(folder: string, request: SecretsRequest): Promise<void> {
  const { project, cluster, snapshot } = request;
  const patchSecretsFile = join(folder, "values.json");
  const values = existsSync(patchSecretsFile)
    ? JSON.parse(readFileSync(patchSecretsFile, "utf8"))
    : {};

  const bundleFile = typeof cluster.secrets === "string" && resolve(project, cluster.secrets);
  if (bundleFile && !existsSync(bundleFile)) {
    const bundle = await generateSecrets(cluster.talosContract);
    const keys = snapshot ? await readEncryptionKeys(request, snapshot) : undefined;
    Object.assign(bundle.secrets, keys?.inBundle);
    Object.assign(values, keys?.inPatches);
    writeSecret(bundleFile, stringify(bundle));
  }

  // 32 bytes in base64 are valid both as a password and as a WireGuard key.
  for (const reference of listReferences(request))
    values[reference] ??= randomBytes(32).toString("base64");
  writeSecret(patchSecretsFile, JSON.stringify(values, undefined, 2));
}

/**
 * Reads the keys that encrypt a snapshot's Secrets. They come from a lab's secrets if the snapshot
 * is in that lab's `backups` folder, and otherwise from the real cluster's.
 */
async function readEncryptionKeys(request: SecretsRequest, snapshot: string) {
  const stackFile = `Pulumi.${request.stack}.yaml`;
  const origin = dirname(dirname(snapshot));
  const isFromLab = ["lab.json", stackFile].every((name) => existsSync(join(origin, name)));
  const settings = isFromLab ? readStackFile(origin, stackFile) : request.declaredSettings;

  // During a key rotation, a patch holds the second key.
  const kindLine = new RegExp(`^kind: ${pathOf("secretEncryption", "document")}$`, "m");
  const references = readPatchFiles(request)
    .filter(({ text }) => kindLine.test(text))
    .flatMap(({ path, text }) => referencesIn(path, text));
  const { bundle, values } = await openSecrets(
    projectRoot,
    secretsSourceOf(settings),
    references,
    settings.secretValuesFile as string | undefined,
  );
  const { secretboxencryptionsecret, aescbcencryptionsecret } = bundle.secrets;
  return {
    inBundle: { secretboxencryptionsecret, aescbcencryptionsecret },
    inPatches: Object.fromEntries(
      references.map(({ reference }) => [reference, values.get(reference)]),
    ),
  };
}

function listReferences(request: SecretsRequest): string[] {
  const inApps = readApps(request.project, request.cluster.apps).references;
  const inPatches = readPatchFiles(request).flatMap(({ text }) => scalarsIn(text));
  return [
    ...inApps.map(({ reference }) => reference),
    ...inPatches.map(({ value }) => value).filter(isReference),
  ];
}

function readPatchFiles({ project, cluster }: SecretsRequest): { path: string; text: string }[] {
  const patterns = patchDirectoriesOf(cluster).map((folder) => join(folder, "**/*.{yaml,yml}"));
  return globSync(patterns, { cwd: project }).map((path) => ({
    path,
    text: withoutSopsMetadata(readText(project, path)),
  }));
}

/** Writes a file, creating it and its folders so that only the current user can read them. */
export function writeSecret(path: string, text: string): void {
  mkdirSync(dirname(path), { recursive: true, mode: 0o700 });
  writeFileSync(path, text, { mode: 0o600 });
}
