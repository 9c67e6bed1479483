/** Reads what a repository keeps secret, before an import writes anything. */
import { join, resolve } from "node:path";
import type { Repository } from "../../lib/config/apps/flux/repository.ts";
import { encryptedPatchSecretsFile } from "../../lib/config/secrets/bundle.ts";
import { chooseKeyStorage } from "../../lib/setup/import/key-storage.ts";
import { readPrivateFiles } from "../../lib/setup/import/private-values.ts";
import type { ImportSource } from "../../lib/setup/import/read.ts";
import { findSecretsFile } from "../../lib/setup/import/secrets-file.ts";
import {
  assertResolved,
  findTemplates,
  itemsOf,
  readTemplates,
  type Surroundings,
  summarizeUnresolved,
} from "../../lib/setup/import/templates.ts";
import { exists } from "../../lib/util/reader.ts";
import { print } from "../print.ts";

/**
 * Returns the files with private values, and where the cluster's keys are to be stored.
 *
 * @param options.declared - Where an existing stack has its secrets.
 * @param options.encrypted - A further SOPS file. False looks for private values in no file.
 * @throws {UserError} If a value that the import has to hide cannot be read.
 */
export async function readSecrets(
  repository: Repository,
  around: Surroundings,
  source: ImportSource,
  { declared, encrypted }: { declared: unknown; encrypted?: string | false },
) {
  const local = encrypted === false ? [] : await readLocalFiles(around, encrypted);
  const templates = encrypted === false ? [] : findTemplates(around);
  const items = itemsOf(templates);
  if (items.length > 0)
    print(["Reading the 1Password items that your files refer to:", ...items].join("\n  "));
  const { read, unresolved } = await readTemplates(around, templates);
  const values = new Map(read.flatMap(({ plaintexts }) => plaintexts));

  const found = declared
    ? undefined
    : await findSecretsFile(repository, around.name, source, around.used, values);
  const keys = chooseKeyStorage(around.name, source.bundle, declared ?? found?.file, values);
  assertResolved(unresolved, keys.plaintext ? "plaintext" : "protected");

  const skipped = summarizeUnresolved(unresolved.filter(({ path }) => path !== keys.source));
  for (const { path, detail } of skipped)
    print(`Continuing without some references in ${path}: ${detail}`);
  // A secrets file that was passed over only matters if the keys are not safe elsewhere.
  const aboutFiles = keys.files.length > 0 ? [] : (found?.notes ?? []);
  return {
    privateFiles: [...read, ...local],
    keys,
    notes: [...aboutFiles, ...keys.notes],
  };
}

/** Reads the encrypted and the ignored files, including the SOPS file of an earlier import. */
function readLocalFiles({ root, name, files, oldFiles }: Surroundings, encrypted?: string) {
  const earlier = join(root, "stacks", name, encryptedPatchSecretsFile);
  const further = [encrypted ? resolve(encrypted) : [], exists(earlier) ? earlier : []];
  return readPrivateFiles(root, files, oldFiles, further.flat());
}
