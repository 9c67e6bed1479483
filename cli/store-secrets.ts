/** `phoebe store-secrets`: stores a cluster's secrets in 1Password. */
import { accessSync, constants, existsSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import type { Client, ItemCategory, ItemFieldType } from "@1password/sdk";
import { Document } from "yaml";
import { checkTools } from "../lib/config/check-tools.ts";
import { generateSecrets } from "../lib/config/machines/generate.ts";
import { type Bundle, bundleValues, readBundleFile } from "../lib/config/secrets/bundle.ts";
import { callSdk, signIn } from "../lib/config/secrets/onepassword.ts";
import { UserError } from "../lib/util/errors.ts";
import { makeFolder } from "../lib/util/files.ts";
import { print } from "./print.ts";

interface StoreSecretsOptions {
  readonly vault: string;
  readonly item: string;
  readonly from?: string;
  readonly talosVersion?: string;
}

/** Creates a 1Password item and a file of references to it. It overwrites neither. */
export async function storeSecrets(file: string, options: StoreSecretsOptions): Promise<void> {
  const { vault, item, from, talosVersion } = options;
  if (existsSync(file)) throw new UserError(`${file} already exists. Choose another file.`);
  if (![vault, item].every((name) => /^[\w .-]+$/.test(name)))
    throw new UserError(
      "Names in a reference can have only letters, digits, spaces, -, _ and periods. " +
        "Use the vault's ID, or another name.",
    );
  if (!from) await checkTools(["talosctl"], talosVersion);

  const bundle = await (from ? readBundle(from) : generateSecrets(talosVersion));
  // Check the path first: once the item exists, the command cannot be retried.
  prepareFolder(dirname(file));
  await createItem(vault, item, bundle);

  const itemUrl = `op://${vault}/${item}`;
  writeFileSync(file, formatReferences(itemUrl, bundle), { flag: "wx" });
  print(`Stored the secrets in ${itemUrl}. Commit ${file}, which only refers to them.`);
}

function prepareFolder(folder: string): void {
  try {
    makeFolder(folder);
    accessSync(folder, constants.W_OK);
  } catch (error) {
    throw new UserError(`Cannot write to ${folder}: ${(error as Error).message}`);
  }
}

function readBundle(file: string): Promise<Bundle> {
  if (!existsSync(file)) throw new UserError(`--from ${file}: the file does not exist.`);
  return readBundleFile(file);
}

function formatReferences(itemUrl: string, bundle: Bundle): string {
  const document = new Document({});
  document.commentBefore = " The output of talosctl gen secrets, as references to 1Password.";
  for (const [key] of bundleValues(bundle)) document.setIn(key.split("."), `${itemUrl}/${key}`);
  return String(document);
}

async function createItem(vault: string, title: string, bundle: Bundle): Promise<void> {
  const client = await signIn();
  const vaultId = await findVaultId(client, vault);
  const items = await callSdk(() => client.items.list(vaultId));
  const existing = items.find((item) => isReferredTo(item, title));
  if (existing)
    throw new UserError(
      `op://${vault}/${existing.title} already exists. Choose another name with --item.`,
    );

  const fieldType = "Concealed" as ItemFieldType;
  const fields = bundleValues(bundle).map(([id, value]) => ({ id, title: id, value, fieldType }));
  const category = "SecureNote" as ItemCategory;
  await callSdk(() => client.items.create({ vaultId, title, category, fields }));
}

/** Whether a part of a reference stands for a vault or an item. References ignore letter case. */
const isReferredTo = ({ id, title }: { id: string; title: string }, nameOrId: string): boolean =>
  [id, title].some((each) => each?.toLowerCase() === nameOrId.toLowerCase());

async function findVaultId(client: Client, nameOrId: string): Promise<string> {
  const vaults = await callSdk(() => client.vaults.list());
  const [vault, ...others] = vaults.filter((each) => isReferredTo(each, nameOrId));
  if (!vault) throw new UserError(`This account has no access to a vault named ${nameOrId}.`);
  if (others.length > 0) throw new UserError(`Several vaults are named ${nameOrId}. Use the ID.`);
  return vault.id;
}
